//! Decodes JPEG, PNG and WebP files to the pixels of Pillow's
//! `ImageOps.exif_transpose(Image.open(file)).convert("RGB")`: a photo is turned upright, and alpha and
//! colour profiles are ignored.
//!
//! A small file can expand to a huge image. The size in its header is therefore checked and charged to the
//! budget, the memory and work that a run may use, before any pixel is decoded.

use std::{fmt::Display, io::Cursor};

use embergrid_types::count;
use png::{BitDepth, ColorType, Transformations};
use zune_jpeg::{
    JpegDecoder,
    zune_core::{bytestream::ZCursor, colorspace::ColorSpace, options::DecoderOptions},
};

use super::{orientation::Metadata, webp};
use crate::{
    budget,
    plan::Reason,
    processing::{MAX_PIXELS, MAX_SIDE},
};

/// The work of decoding a pixel, and that of each further scan of a JPEG over it.
pub(super) const PIXEL_WORK: usize = 16;
const SCAN_WORK: usize = 4;
/// The largest side of a JPEG's blocks of pixels, to which its buffers are padded.
const MCU_SIDE: usize = 32;
/// A JPEG with several scans keeps the 16-bit coefficients of up to four components, and may keep a copy.
const COEFFICIENT_BYTES: usize = 16;

/// Pixels in row-major order, each with a byte for red, green and blue.
pub(super) struct Rgb {
    pub(super) height: usize,
    pub(super) width: usize,
    pub(super) bytes: Vec<u8>,
}

/// Decodes a file, whose format is recognised by its first bytes. Common unsupported formats are named in the
/// error.
pub(super) fn decode(file: &[u8]) -> Result<Rgb, Reason> {
    let found = match file {
        [0xff, 0xd8, 0xff, ..] => return Metadata::of_jpeg(file).turn_upright(jpeg(file)?),
        [0x89, b'P', b'N', b'G', ..] => return Metadata::of_png(file).turn_upright(png(file)?),
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => return webp::decode(file),
        [] => "no bytes",
        [b'G', b'I', b'F', b'8', ..] => "a GIF",
        [_, _, _, _, b'f', b't', b'y', b'p', ..] => "a HEIC, an AVIF or a video",
        _ => "other bytes",
    };
    Err(format!("expected a JPEG, a PNG or a WebP file, got {found}"))
}

fn jpeg(file: &[u8]) -> Result<Rgb, Reason> {
    let damaged = |error| damaged("JPEG", error);
    let options = DecoderOptions::default()
        .set_strict_mode(false)
        .set_max_width(MAX_SIDE)
        .set_max_height(MAX_SIDE)
        .jpeg_set_out_colorspace(ColorSpace::RGB);
    let mut decoder = JpegDecoder::new_with_options(ZCursor::new(file), options);

    // The headers are read leniently, because some cameras write stray bytes between them. The pixels are
    // read strictly, because the decoder would otherwise fill in the missing part of a truncated file.
    decoder.decode_headers().map_err(damaged)?;
    decoder.set_options(options.set_strict_mode(true));

    let (width, height) = decoder.dimensions().unwrap_or_default();
    let coefficients = if decoder.buffers_all_coefficients() == Some(false) { 0 } else { COEFFICIENT_BYTES };
    // The work grows with the number of scans, since a scan of a few bytes can visit every block. Their
    // markers can simply be counted, because compressed data never contains one.
    let scans = file.windows(2).filter(|pair| *pair == [0xff, 0xda]).count();
    let padded = (width + MCU_SIDE) * (height + MCU_SIDE);
    admit([height, width], padded * coefficients, padded.saturating_mul(PIXEL_WORK + scans * SCAN_WORK))?;

    let bytes = decoder.decode().map_err(damaged)?;
    if bytes.len() != 3 * height * width {
        return Err("the JPEG's colour space is not supported".to_owned());
    }
    Ok(Rgb { height, width, bytes })
}

fn png(file: &[u8]) -> Result<Rgb, Reason> {
    let damaged = |error| damaged("PNG", error);
    let mut decoder = png::Decoder::new(Cursor::new(file));
    // These chunks are compressed too, and could be decompression bombs.
    decoder.set_ignore_text_chunk(true);
    decoder.set_ignore_iccp_chunk(true);
    decoder.set_transformations(Transformations::EXPAND);

    let header = decoder.read_header_info().map_err(damaged)?;
    let height = header.height as usize;
    let width = header.width as usize;
    let is_wide = header.bit_depth == BitDepth::Sixteen;
    let is_grey = header.color_type == ColorType::Grayscale;
    let pixels = height * width;
    let sample_bytes = 1 + usize::from(is_wide);
    admit([height, width], pixels.saturating_mul(4 * sample_bytes), pixels.saturating_mul(PIXEL_WORK))?;

    let mut reader = decoder.read_info().map_err(damaged)?;
    let mut samples = vec![0; reader.output_buffer_size().unwrap_or_default()];
    let frame = reader.next_frame(&mut samples).map_err(damaged)?;
    if frame.buffer_size() != samples.len() {
        return Err("the PNG is damaged: its first frame does not cover it".to_owned());
    }

    let channels = frame.color_type.samples();
    // Samples are big-endian. Pillow keeps the high byte, except in 16-bit grey, which it clips.
    let to_rgb = |pixel: &[u8]| match channels {
        _ if is_wide && is_grey => [if pixel[0] == 0 { pixel[1] } else { u8::MAX }; 3],
        1 | 2 => [pixel[0]; 3],
        _ => [0, 1, 2].map(|channel| pixel[channel * sample_bytes]),
    };
    let bytes = match (channels, sample_bytes) {
        (3, 1) => samples,
        _ => samples.chunks_exact(channels * sample_bytes).map(to_rgb).collect::<Vec<_>>().into_flattened(),
    };
    Ok(Rgb { height, width, bytes })
}

/// Checks the size of an image, and reserves its pixels. The decoder needs `working_bytes` beside them.
pub(super) fn admit([height, width]: [usize; 2], working_bytes: usize, work: usize) -> Result<(), Reason> {
    let size = || format!("{} x {} pixels", count(width as u64), count(height as u64));
    if height.min(width) == 0 || height.max(width) > MAX_SIDE || height * width > MAX_PIXELS {
        let side = count(MAX_SIDE as u64);
        let pixels = count(MAX_PIXELS as u64);
        return Err(format!(
            "the image has {}, but the limits are 1 to {side} a side and {pixels} in all",
            size()
        ));
    }

    budget::hold(3 * height * width)
        .and_then(|()| budget::check_memory(working_bytes))
        .and_then(|()| budget::work(work))
        .map_err(|reason| format!("the image of {} is too large to decode: {reason}", size()))
}

pub(super) fn damaged(format: &str, error: impl Display) -> Reason {
    format!("the {format} is damaged, truncated or of an unsupported kind: {}", error.to_string().trim())
}
