//! Decodes UTF-8 text with an optional byte order mark (BOM), and UTF-16 text with a BOM.
//!
//! Editors, spreadsheets and PowerShell write a BOM, and some of them use UTF-16. The BOM identifies the encoding, so
//! no guessing is needed. Text in a legacy code page such as Latin-1 has no BOM and is rejected with an error that
//! identifies the line.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Converts the text to UTF-8 and strips the BOM. Input that is invalid in its encoding is not converted.
pub fn decode_with_bom(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (encoding, bom_length) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    if encoding == UTF_8 {
        return bytes[bom_length..].into();
    }
    match encoding.decode_without_bom_handling_and_without_replacement(&bytes[bom_length..]) {
        Some(text) => text.into_owned().into_bytes().into(),
        None => bytes.into(),
    }
}

/// Like [`decode_with_bom`], but fails with [`utf8_error_message`] unless the result is text.
pub fn decode_text(bytes: &[u8]) -> Result<String, String> {
    String::from_utf8(decode_with_bom(bytes).into_owned())
        .map_err(|error| utf8_error_message(error.as_bytes()).unwrap_or_else(|| error.to_string()))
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
