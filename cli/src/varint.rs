//! The length that precedes each record of an audit export or a backup.

use std::io::Read;

/// Longest varint of a length.
const VARINT_LEN_MAX: u32 = 10;

/// Returns `None` at the end of the file.
pub(crate) fn read_length(reader: &mut impl Read) -> Result<Option<u64>, String> {
    let mut length = 0u64;
    for nth in 0..VARINT_LEN_MAX {
        let mut byte = [0u8; 1];
        if reader.read(&mut byte).map_err(|error| error.to_string())? == 0 {
            return if nth == 0 { Ok(None) } else { Err("the file ends within a length".to_owned()) };
        }
        let [byte] = byte;
        length |= u64::from(byte & 0x7f).checked_shl(7 * nth).unwrap_or(u64::MAX);
        if byte & 0x80 == 0 {
            return Ok(Some(length));
        }
    }
    Err("its length is not a varint".to_owned())
}
