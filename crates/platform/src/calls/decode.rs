//! Decodes a response body to UTF-8: content coding, byte-order mark and charset.
//!
//! A step that fails leaves the bytes as they are. If they are not UTF-8 in the end, `then` gets
//! the flag `undecodable`.

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use flate2::read::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap};
use std::io::Read;

/// How much of a body is read.
pub const BODY_BYTES_MAX: usize = 64 << 10;
const CODINGS_MAX: usize = 3;

/// The body of a response: UTF-8 if it could be decoded.
#[derive(Debug, PartialEq, Eq)]
pub enum Body {
    /// The whole body.
    Whole(Vec<u8>),
    /// The first 64 KiB of a longer body.
    Cut(Vec<u8>),
    /// The connection closed or the deadline passed before the end of the body.
    Broken,
}

/// Decompresses a response body and converts it to UTF-8, as its headers say.
pub fn decode(headers: &HeaderMap, body: Body) -> Body {
    let (mut bytes, mut is_cut) = match body {
        Body::Whole(bytes) => (bytes, false),
        Body::Cut(bytes) => (bytes, true),
        Body::Broken => return Body::Broken,
    };
    let codings = headers.get_all(CONTENT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let codings = codings.flat_map(|list| list.split(',')).map(|it| it.trim().to_ascii_lowercase());
    let mut charset = charset(headers);
    for coding in
        codings.filter(|it| !matches!(it.as_str(), "" | "identity")).rev().take(CODINGS_MAX)
    {
        let Some(plain) = decompress(&coding, &bytes, is_cut) else {
            // A single-byte charset would accept the compressed bytes as text.
            charset = None;
            break;
        };
        (is_cut, bytes) = (is_cut || plain.len() > BODY_BYTES_MAX, plain);
        bytes.truncate(BODY_BYTES_MAX);
    }
    let bytes = to_utf8(&bytes, charset, is_cut).map_or(bytes, String::into_bytes);
    if is_cut { Body::Cut(bytes) } else { Body::Whole(bytes) }
}

/// Stops one byte past the limit.
fn decompress(coding: &str, bytes: &[u8], is_cut: bool) -> Option<Vec<u8>> {
    let read = |decoder: &mut dyn Read| {
        let mut plain = Vec::new();
        let outcome = decoder.take(BODY_BYTES_MAX as u64 + 1).read_to_end(&mut plain);
        (outcome.is_ok() || is_cut && !plain.is_empty()).then_some(plain)
    };
    match coding {
        "gzip" | "x-gzip" => read(&mut MultiGzDecoder::new(bytes)),
        // Some servers leave out the zlib wrapper.
        "deflate" => {
            read(&mut ZlibDecoder::new(bytes)).or_else(|| read(&mut DeflateDecoder::new(bytes)))
        }
        _ => None,
    }
}

fn charset(headers: &HeaderMap) -> Option<&'static Encoding> {
    let parameters = headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';');
    let mut parameters = parameters.filter_map(|parameter| parameter.split_once('='));
    let (_, label) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))?;
    Encoding::for_label_no_replacement(label.trim().trim_matches('"').as_bytes())
}

fn to_utf8(bytes: &[u8], charset: Option<&'static Encoding>, is_cut: bool) -> Option<String> {
    // Each decoder obeys a byte-order mark, and drops it.
    let read_as = |encoding: &'static Encoding| {
        let mut decoder = encoding.new_decoder();
        let mut text = String::with_capacity(decoder.max_utf8_buffer_length(bytes.len())?);
        let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, !is_cut);
        (result == DecoderResult::InputEmpty).then_some(text)
    };
    match charset {
        Some(charset) if !charset.is_ascii_compatible() => read_as(charset),
        // Many servers label UTF-8 as ISO-8859-1, and other text is hardly ever valid UTF-8.
        charset => read_as(UTF_8).or_else(|| read_as(charset?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::Compression;
    use flate2::read::{DeflateEncoder, GzEncoder, ZlibEncoder};

    const TEXT: &str = r#"{"name":"Müller"}"#;

    fn all(mut reader: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).unwrap();
        bytes
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        all(GzEncoder::new(bytes, Compression::fast()))
    }

    fn decoded(coding: &str, charset: &str, body: Body) -> Body {
        let content_type = format!("application/json; Charset={charset}");
        let headers = [(CONTENT_ENCODING, coding), (CONTENT_TYPE, &content_type)];
        decode(
            &headers.map(|(name, text)| (name, text.parse().unwrap())).into_iter().collect(),
            body,
        )
    }

    #[test]
    fn common_encodings_are_decoded() {
        let (plain, level) = (TEXT.as_bytes(), Compression::fast());
        let utf16: Vec<u8> = TEXT.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let latin1 = encoding_rs::WINDOWS_1252.encode(TEXT).0.to_vec();
        for (coding, charset, sent) in [
            ("", "", plain.to_vec()),
            ("identity", "utf-8", [b"\xef\xbb\xbf", plain].concat()),
            ("", "", [&b"\xff\xfe"[..], &utf16].concat()),
            ("", "UTF-16LE", utf16.clone()),
            ("", "\"ISO-8859-1\"", latin1.clone()),
            ("", "ISO-8859-1", plain.to_vec()),
            ("GZIP", "latin1", gzip(&latin1)),
            ("gzip, gzip", "", gzip(&gzip(plain))),
            ("gzip", "", plain.to_vec()),
            ("deflate", "", all(ZlibEncoder::new(plain, level))),
            ("deflate", "", all(DeflateEncoder::new(plain, level))),
        ] {
            let found = decoded(coding, charset, Body::Whole(sent));
            assert_eq!(found, Body::Whole(plain.to_vec()), "{coding} {charset}");
        }
    }

    #[test]
    fn an_undecodable_body_is_left_unchanged() {
        let zipped = gzip(TEXT.as_bytes());
        for (coding, charset, sent) in [
            ("br", "", &b"\x8b\x02\x80"[..]),
            ("gzip", "", &zipped[..zipped.len() - 9]),
            ("gzip", "latin1", &zipped[..zipped.len() - 9]),
            ("br", "latin1", b"\x8b\x02\x80"),
            ("", "", b"M\xfcller"),
            ("", "shift_jis", b"\x81"),
        ] {
            let found = decoded(coding, charset, Body::Whole(sent.to_vec()));
            assert_eq!(found, Body::Whole(sent.to_vec()), "{coding} {charset}");
        }
    }

    #[test]
    fn decompression_stops_at_the_limit_and_between_characters() {
        let bomb = gzip(&gzip("€".repeat(1 << 20).as_bytes()));
        let beginning = "€".repeat(BODY_BYTES_MAX / 3).into_bytes();
        assert!(decoded("gzip,gzip", "", Body::Whole(bomb)) == Body::Cut(beginning));
    }
}
