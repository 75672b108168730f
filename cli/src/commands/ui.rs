//! `ui`: a sign-in link to the web page, optionally as a QR code.

use mesh_core::model::time::duration_millis;
use qrcodegen::{QrCode, QrCodeEcc};
use serde_json::json;

use super::Context;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::render::text;

/// Light modules that a reader needs around a code (ISO/IEC 18004).
const QUIET_ZONE: i32 = 4;

pub async fn ui(context: &Context, qr: bool, allow_actions: bool) -> CommandResult {
    let (url, lifetime) = context.mesh()?.web_link(allow_actions).await?;
    let code = if qr { format!("\n{}", render_qr_code(&url)?) } else { String::new() };
    let value = json!({ "url": url, "valid_ms": duration_millis(lifetime) });
    context.output.emit(&value, || format!("{url}{code}"))?;
    if !context.output.json {
        let lifetime = text::duration(lifetime);
        let access = if allow_actions {
            "to act in your name for one hour. Do not pass it on"
        } else {
            "with read-only access. With --act it can also approve, pause and freeze"
        };
        context.output.note(&format!("Open it within {lifetime}. It signs one browser in, {access}."));
    }
    Ok(Exit::Ok)
}

/// Draws a QR code with two modules per character. The light modules are drawn, because a terminal's background is
/// dark.
fn render_qr_code(text: &str) -> Result<String, Failure> {
    let code = QrCode::encode_text(text, QrCodeEcc::Low);
    let code = code.map_err(|_| Failure::failed(format!("{text} is too long for a QR code")))?;
    let extent = -QUIET_ZONE..code.size() + QUIET_ZONE;
    let glyph = |x: i32, y: i32| match (code.get_module(x, y), code.get_module(x, y + 1)) {
        (false, false) => '█',
        (false, true) => '▀',
        (true, false) => '▄',
        (true, true) => ' ',
    };
    let line = |y: i32| extent.clone().map(|x| glyph(x, y)).chain(['\n']).collect::<String>();
    Ok(extent.clone().step_by(2).map(line).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_fits_a_narrow_terminal_as_a_code_with_a_light_border() {
        let code =
            render_qr_code(&format!("https://mesh-1.example.com:7443/enter/{}", "0".repeat(32))).expect("a code");
        let lines: Vec<Vec<char>> = code.lines().map(|line| line.chars().collect()).collect();
        let width = lines.first().map(Vec::len).expect("a line");
        assert!(width <= 80 && lines.len() <= 24, "{width} x {}", lines.len());
        for line in &lines {
            assert!(
                line.len() == width && line.iter().take(4).chain(line.iter().rev().take(4)).all(|cell| *cell == '█'),
                "{code}"
            );
        }
        assert!(lines.iter().take(2).flatten().all(|cell| *cell == '█'), "{code}");
        // A corner: a dark ring, a light one, and a dark square of three modules.
        let corner: Vec<String> =
            lines.iter().skip(2).take(4).map(|line| line.iter().skip(4).take(7).collect()).collect();
        assert_eq!(corner, [" ▄▄▄▄▄ ", " █   █ ", " █▄▄▄█ ", "▄▄▄▄▄▄▄"], "{code}");
    }
}
