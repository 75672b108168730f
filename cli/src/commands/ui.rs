//! `ui`: a link to the web page, and as a QR code for the phone that lies beside the terminal.

use mesh_core::model::time::duration_millis;
use qrcodegen::{QrCode, QrCodeEcc};
use serde_json::json;

use super::Context;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::render::text;

/// Light modules that a reader needs around a code (ISO/IEC 18004).
const QUIET_ZONE: i32 = 4;

pub async fn ui(context: &Context, qr: bool, acts: bool) -> Outcome {
    let (url, valid) = context.mesh()?.web_link(acts).await?;
    let code = if qr { format!("\n{}", code(&url)?) } else { String::new() };
    let value = json!({ "url": url, "valid_ms": duration_millis(valid) });
    context.output.either(&value, || format!("{url}{code}"))?;
    if !context.output.json {
        let valid = text::duration(valid);
        let may = if acts {
            "to act in your name for one hour. Do not pass it on"
        } else {
            "with read-only access. With --act it can also approve, pause and freeze"
        };
        context.output.note(&format!("Open it within {valid}. It signs one browser in, {may}."));
    }
    Ok(Exit::Ok)
}

/// Draws a QR code with two modules per character. The light modules are drawn, because a terminal's background is
/// dark.
fn code(text: &str) -> Result<String, Failure> {
    let code = QrCode::encode_text(text, QrCodeEcc::Low);
    let code = code.map_err(|_| Failure::failed(format!("{text} is too long for a QR code")))?;
    let whole = -QUIET_ZONE..code.size() + QUIET_ZONE;
    let drawn = |x: i32, y: i32| match (code.get_module(x, y), code.get_module(x, y + 1)) {
        (false, false) => '█',
        (false, true) => '▀',
        (true, false) => '▄',
        (true, true) => ' ',
    };
    let line = |y: i32| whole.clone().map(|x| drawn(x, y)).chain(['\n']).collect::<String>();
    Ok(whole.clone().step_by(2).map(line).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_fits_a_narrow_terminal_as_a_code_with_a_light_border() {
        let code = code(&format!("https://mesh-1.example.com:7443/enter/{}", "0".repeat(32))).expect("a code");
        let lines: Vec<Vec<char>> = code.lines().map(|line| line.chars().collect()).collect();
        let width = lines.first().map(Vec::len).expect("a line");
        assert!(width <= 80 && lines.len() <= 24, "{width} x {}", lines.len());
        for line in &lines {
            assert!(
                line.len() == width && line.iter().take(4).chain(line.iter().rev().take(4)).all(|one| *one == '█'),
                "{code}"
            );
        }
        assert!(lines.iter().take(2).flatten().all(|one| *one == '█'), "{code}");
        // A corner: a dark ring, a light one, and a dark square of three modules.
        let corner: Vec<String> =
            lines.iter().skip(2).take(4).map(|line| line.iter().skip(4).take(7).collect()).collect();
        assert_eq!(corner, [" ▄▄▄▄▄ ", " █   █ ", " █▄▄▄█ ", "▄▄▄▄▄▄▄"], "{code}");
    }
}
