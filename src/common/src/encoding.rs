//! Decodes UTF-8 text with an optional byte order mark (BOM), and UTF-16 text with a BOM.
//!
//! Editors, spreadsheets and PowerShell write a BOM, and some of them use UTF-16. The BOM identifies the encoding, so
//! no guessing is needed. Text in a legacy code page such as Latin-1 has no BOM and is rejected with an error that
//! identifies the line.

use std::borrow::Cow;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";
const UTF16_LE_BOM: &[u8] = b"\xff\xfe";
const UTF16_BE_BOM: &[u8] = b"\xfe\xff";

/// Converts the text to UTF-8 and strips the BOM. Input without a BOM is returned unchanged.
pub fn decode_with_bom(bytes: &[u8]) -> Cow<'_, [u8]> {
    if let Some(text) = bytes.strip_prefix(UTF8_BOM) {
        return text.into();
    }
    let units: fn([u8; 2]) -> u16 = match bytes {
        _ if bytes.starts_with(UTF16_LE_BOM) => u16::from_le_bytes,
        _ if bytes.starts_with(UTF16_BE_BOM) => u16::from_be_bytes,
        _ => return bytes.into(),
    };
    let (pairs, odd) = bytes[2..].as_chunks::<2>();
    let text: Option<String> = char::decode_utf16(pairs.iter().copied().map(units)).map(Result::ok).collect();
    match text {
        Some(text) if odd.is_empty() => text.into_bytes().into(),
        _ => bytes.into(),
    }
}

/// Returns whether the text starts with a UTF-16 BOM.
pub fn is_utf16(bytes: &[u8]) -> bool {
    bytes.starts_with(UTF16_LE_BOM) || bytes.starts_with(UTF16_BE_BOM)
}

/// Returns an error message with a suggested fix if `bytes` is not valid UTF-8.
pub fn utf8_error_message(bytes: &[u8]) -> Option<String> {
    let at = std::str::from_utf8(bytes).err()?.valid_up_to();
    let byte = bytes[at];
    // Most non-UTF-8 files use Latin-1, which maps directly to the first 256 Unicode code points.
    let letter = char::from(byte);
    let hint = if letter.is_alphabetic() { format!(" (`{letter}` in Latin-1)") } else { String::new() };
    Some(format!("byte {byte:#04x}{hint} is not valid UTF-8; save the text as UTF-8, or convert it with iconv"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bom_is_skipped_and_utf16_is_decoded() {
        for (bytes, text) in [
            (&b"{}"[..], &b"{}"[..]),
            (b"\xef\xbb\xbf{}", b"{}"),
            (b"\xff\xfe{\0}\0", b"{}"),
            (b"\xfe\xff\0{\0\xe9", b"{\xc3\xa9"),
            (b"\xff\xfe\x3d\xd8\x00\xde", "\u{1f600}".as_bytes()),
            (b"", b""),
            (b"\xef\xbb\xbf", b""),
            // Input truncated within a code unit or a surrogate pair is returned unchanged.
            (b"\xff\xfe{", b"\xff\xfe{"),
            (b"\xff\xfe\x3d\xd8", b"\xff\xfe\x3d\xd8"),
        ] {
            assert_eq!(&*decode_with_bom(bytes), text, "{bytes:x?}");
        }
    }

    #[test]
    fn utf8_error_identifies_latin1_byte() {
        assert_eq!(utf8_error_message("caf\u{e9}".as_bytes()), None);
        let message = utf8_error_message(b"caf\xe9").unwrap_or_default();
        assert!(message.starts_with("byte 0xe9 (`\u{e9}` in Latin-1) is not valid UTF-8"), "{message}");
    }
}
