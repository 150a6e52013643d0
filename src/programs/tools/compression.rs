//! Compressed input: the formats that SQL reads, too.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};
use std::path::Path;

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// Bytes at the beginning of an input that determine its compression.
pub(crate) const MAGIC_BYTES: usize = 10;
const BUFFER_BYTES: usize = 256 << 10;

/// A compression format. An input may consist of several compressed parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    Gzip,
    Bzip2,
    Xz,
    Zstd,
}

impl Compression {
    /// The format that the extension of a file indicates.
    pub(crate) fn of_name(path: &Path) -> Option<Compression> {
        match path.extension()?.to_ascii_lowercase().to_str()? {
            "gz" => Some(Compression::Gzip),
            "bz2" => Some(Compression::Bzip2),
            "xz" => Some(Compression::Xz),
            "zst" => Some(Compression::Zstd),
            _ => None,
        }
    }

    /// The format of an input that begins with `head`.
    pub(crate) fn detect(head: &[u8]) -> Option<Compression> {
        match head {
            [0x1f, 0x8b, 8, ..] => Some(Compression::Gzip),
            [b'B', b'Z', b'h', b'1'..=b'9', block @ ..]
                if block.starts_with(b"1AY&SY") || block.starts_with(b"\x17rE8P\x90") =>
            {
                Some(Compression::Bzip2)
            }
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Compression::Xz),
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Some(Compression::Zstd)
            }
            _ => None,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Compression::Gzip => "gzip",
            Compression::Bzip2 => "bzip2",
            Compression::Xz => "xz",
            Compression::Zstd => "zstd",
        }
    }

    /// The content of `source`. Its errors have the kind [`ErrorKind::InvalidData`].
    pub(crate) fn decompress<R: Read>(self, source: R) -> impl Read + use<R> {
        let source = BufReader::with_capacity(BUFFER_BYTES, source);
        let decoder = match self {
            Compression::Gzip => Decoder::Gzip(Box::new(MultiGzDecoder::new(source))),
            Compression::Bzip2 => Decoder::Bzip2(Box::new(MultiBzDecoder::new(source))),
            Compression::Xz => Decoder::Xz(Box::new(XzReader::new(source, true))),
            Compression::Zstd => Decoder::Zstd(Box::new(ZstdFrames {
                source,
                frame: FrameDecoder::new(),
                is_open: false,
            })),
        };
        Named(self, decoder)
    }
}

/// The content of a stream, which is decompressed if it begins like compressed data. Waits for no more than its first
/// line.
///
/// # Errors
/// The beginning cannot be read.
pub(crate) fn content<'s>(source: impl Read + 's) -> io::Result<Box<dyn Read + 's>> {
    let (mut source, mut head) = (BufReader::new(source), Vec::new());
    source
        .by_ref()
        .take(MAGIC_BYTES as u64)
        .read_until(b'\n', &mut head)?;
    let compression = Compression::detect(&head);
    // The buffer follows at once: the rest of an LF in UTF-16 may be in it.
    head.extend_from_slice(source.buffer());
    let source = Cursor::new(head).chain(source.into_inner());
    Ok(match compression {
        Some(compression) => Box::new(compression.decompress(source)),
        None => Box::new(source),
    })
}

/// The decoder of any format. Unlike a trait object, it is `Send` whenever its source is.
enum Decoder<R: BufRead> {
    Gzip(Box<MultiGzDecoder<R>>),
    Bzip2(Box<MultiBzDecoder<R>>),
    Xz(Box<XzReader<R>>),
    Zstd(Box<ZstdFrames<R>>),
}

impl<R: BufRead> Read for Decoder<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Decoder::Gzip(decoder) => decoder.read(out),
            Decoder::Bzip2(decoder) => decoder.read(out),
            Decoder::Xz(decoder) => decoder.read(out),
            Decoder::Zstd(decoder) => decoder.read(out),
        }
    }
}

/// A decoder whose errors name its format.
struct Named<R>(Compression, R);

impl<R: Read> Read for Named<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.1.read(out).map_err(|error| match error.kind() {
            ErrorKind::Interrupted => error,
            _ => {
                let reason = format!("damaged {} file: {error}", self.0.name());
                io::Error::new(ErrorKind::InvalidData, reason)
            }
        })
    }
}

/// Decodes all frames of a Zstandard stream, and verifies their checksums.
struct ZstdFrames<R> {
    source: R,
    frame: FrameDecoder,
    /// Whether `frame` has begun, and was not read to its end.
    is_open: bool,
}

impl<R: BufRead> ZstdFrames<R> {
    /// Begins the next frame, or skips one that has no content.
    fn begin(&mut self) -> io::Result<()> {
        match self.frame.reset(&mut self.source) {
            Ok(()) => self.is_open = true,
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                let length = u64::from(length);
                if io::copy(&mut self.source.by_ref().take(length), &mut io::sink())? < length {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
            }
            Err(error) => return Err(io::Error::other(error)),
        }
        Ok(())
    }
}

impl<R: BufRead> Read for ZstdFrames<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_open {
                if self.source.fill_buf()?.is_empty() {
                    return Ok(0);
                }
                self.begin()?;
            } else if self.frame.can_collect() > 0 {
                return self.frame.read(out);
            } else if !self.frame.is_finished() {
                let some = BlockDecodingStrategy::UptoBytes(BUFFER_BYTES);
                let decoded = self.frame.decode_blocks(&mut self.source, some);
                decoded.map_err(io::Error::other)?;
            } else {
                self.is_open = false;
                let stored = self.frame.get_checksum_from_data();
                if stored.is_some() && stored != self.frame.get_calculated_checksum() {
                    return Err(io::Error::other("the checksum differs"));
                }
            }
        }
    }
}
