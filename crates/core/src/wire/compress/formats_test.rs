//! The edges of the four formats, with the verdicts of Kafka's Java decoders, and frames with large windows.

use std::io::Write as _;

use proptest::prelude::*;

use super::*;

const TEXT: &[u8] = b"the quick brown fox, the quick brown fox, the quick brown fox jumps";

fn packed(codec: Codec) -> Vec<u8> {
    let mut out = Vec::new();
    compress(Compression::new(codec), TEXT, &mut out).unwrap();
    out
}

fn unpacked(codec: Codec, input: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    decompress(codec, input, usize::MAX, &mut out).ok().map(|()| out)
}

/// A gzip member with a header checksum, to which `error` is added.
fn gzip_with_header_crc(error: u16) -> Vec<u8> {
    let mut member = packed(Codec::Gzip);
    member[3] |= 2;
    let mut crc = Crc::new();
    crc.update(&member[..10]);
    member.splice(10..10, (crc.sum() as u16).wrapping_add(error).to_le_bytes());
    member
}

fn lz4_frame_of(block: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    put_lz4_header(&mut frame);
    [&frame, &(block.len() as u32).to_le_bytes()[..], block, &LZ4_END_MARK].concat()
}

#[test]
fn a_gzip_header_checksum_is_verified() {
    assert_eq!(unpacked(Codec::Gzip, &gzip_with_header_crc(0)).unwrap(), TEXT);
    assert_eq!(unpacked(Codec::Gzip, &gzip_with_header_crc(1)), None);
    // Java takes a later member with a bad header for padding, so its content does not count.
    let two = [gzip_with_header_crc(0), gzip_with_header_crc(1)].concat();
    assert_eq!(unpacked(Codec::Gzip, &two).unwrap(), TEXT);
}

#[test]
fn padding_is_accepted_where_java_accepts_it() {
    for (codec, bytes_max) in [(Codec::Gzip, 1000), (Codec::Lz4, 1000), (Codec::Snappy, 3), (Codec::Zstd, 0)]
    {
        for (bytes, filler) in [1, 3, 4, 10, 1000].into_iter().flat_map(|bytes| [(bytes, 0), (bytes, 0xff)]) {
            let padded = [packed(codec), vec![filler; bytes]].concat();
            let expected = (bytes <= bytes_max).then_some(TEXT);
            assert_eq!(unpacked(codec, &padded).as_deref(), expected, "{codec:?} with {bytes} x {filler}");
        }
    }
    assert_eq!(
        unpacked(Codec::Lz4, &packed(Codec::Lz4).repeat(2)).unwrap(),
        TEXT,
        "a second frame is not read"
    );
}

#[test]
fn header_fields_are_checked_as_in_java() {
    let mut gzip = packed(Codec::Gzip);
    gzip[3] |= 0xe0;
    assert_eq!(unpacked(Codec::Gzip, &gzip).unwrap(), TEXT, "reserved flags are ignored");
    let mut xerial = packed(Codec::Snappy);
    xerial[11] = 0;
    assert_eq!(unpacked(Codec::Snappy, &xerial).unwrap(), TEXT, "the first version is not checked");
    assert_eq!(unpacked(Codec::Snappy, &xerial.repeat(2)), None, "that of a joined stream is");
}

#[test]
fn lz4_blocks_that_java_cannot_read_are_rejected() {
    let ends_in = |literals: &[u8]| {
        lz4_frame_of(&[&[0x1f, b'a', 1, 0, 20, (literals.len() as u8) << 4], literals].concat())
    };
    assert_eq!(unpacked(Codec::Lz4, &ends_in(b"bcdef")).map(|out| out.len()), Some(45));
    assert_eq!(unpacked(Codec::Lz4, &ends_in(b"b")), None);
    let mut frame = lz4_frame_of(&[0]);
    assert_eq!(unpacked(Codec::Lz4, &frame), Some(Vec::new()), "an empty block at the end");
    frame.splice(7..7, [1, 0, 0, 0, 0]);
    assert_eq!(unpacked(Codec::Lz4, &frame), None, "an empty block before another");
}

/// Bytes that do not compress.
fn noise(bytes: usize) -> Vec<u8> {
    let mut rng = crate::types::Rng::new(bytes as u64);
    (0..bytes).map(|_| rng.below(256) as u8).collect()
}

/// One zstd frame that declares a window of `2^window_log` and finds matches anywhere in it.
fn zstd_frame(window_log: u32, input: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    encoder.set_parameter(CParameter::EnableLongDistanceMatching(true)).unwrap();
    encoder.set_parameter(CParameter::WindowLog(window_log)).unwrap();
    encoder.include_checksum(false).unwrap();
    encoder.write_all(input).unwrap();
    encoder.finish().unwrap()
}

/// Compares the stream with `expected` as the validator would read it. Returns the resident size of the buffers.
fn read_bounded(codec: Codec, input: &[u8], mut expected: &[u8]) -> Result<usize, CompressError> {
    let mut scratch = Scratch::new();
    let mut inflate = scratch.inflate(codec, input, usize::MAX)?.with_bounded_history();
    while inflate.more()? {
        expected = expected.strip_prefix(inflate.available()).expect("the decoder returns no wrong bytes");
        inflate.consume(inflate.available().len());
    }
    assert!(expected.is_empty());
    let zstd = scratch.zstd.map_or(0, |zstd| zstd.sizeof());
    let resident = scratch.window.len() + zstd + scratch.history.map_or(0, |history| history.resident_bytes);
    assert!(resident <= decoder_memory(codec, input, usize::MAX), "{resident}");
    Ok(resident)
}

/// `marker`, again after `distance`, at a position where the ring has wrapped.
fn repeated_after(distance: usize, lead: usize, marker: &[u8]) -> Vec<u8> {
    [&vec![0; lead], marker, &vec![0; distance - marker.len()], marker, &[1; 100]].concat()
}

#[test]
fn a_zstd_window_of_128_mib_is_decoded_in_16() {
    let marker = noise(200_000);
    let input = repeated_after(HISTORY_BYTES_MAX, 9 << 20, &marker);
    let frame = zstd_frame(27, &input);
    assert!(frame.len() < 300_000, "the second marker is a match");
    assert!(read_bounded(Codec::Zstd, &frame, &input).unwrap() < 17 << 20);
}

#[test]
fn a_zstd_match_beyond_the_history_fails_on_produce_and_is_read_from_a_log() {
    let marker = noise(200_000);
    // The second marker is early in a lap, in its middle, and at its very end.
    for (distance, lead) in [(17 << 20, 0), (24 << 20, 5 << 20), (17 << 20, (15 << 20) + (400 << 10))] {
        let input = repeated_after(distance, lead, &marker);
        let frame = zstd_frame(27, &input);
        let error = read_bounded(Codec::Zstd, &frame, &input).unwrap_err();
        assert!(error.to_string().contains("more than 16 MiB"), "{error}");
        assert!(unpacked(Codec::Zstd, &frame).unwrap() == input);
    }
}

#[test]
fn frames_with_large_and_small_zstd_windows_may_follow_each_other() {
    let input = noise(300_000).repeat(40);
    let frames = [zstd_frame(22, &input), packed(Codec::Zstd), zstd_frame(24, TEXT)].concat();
    read_bounded(Codec::Zstd, &frames, &[&input, TEXT, TEXT].concat()).unwrap();
    assert_eq!(unpacked(Codec::Zstd, &frames[..frames.len() - 1]), None);
}

#[test]
fn a_raw_snappy_block_is_not_held_in_memory() {
    let input = [noise(200_000), noise(1000).repeat(20_000), vec![0; 100_000]].concat();
    let block = snap::raw::Encoder::new().compress_vec(&input).unwrap();
    assert!(read_bounded(Codec::Snappy, &block, &input).unwrap() < 17 << 20);
}

#[test]
fn the_encoder_streams_every_codec_and_stops_at_its_limit() {
    let input = noise(5000).repeat(500);
    for codec in Codec::ALL {
        let encode = |limit| {
            let mut encoder = Encoder::new(Compression::new(codec), limit);
            input.chunks(70_000).try_for_each(|piece| encoder.write(piece))?;
            encoder.finish()
        };
        assert!(unpacked(codec, &encode(usize::MAX).unwrap()).unwrap() == input, "{codec:?}");
        assert_eq!(encode(1000), Err(CompressError::TooLarge { limit: 1000 }));
    }
}

proptest! {
    #[test]
    fn the_windowed_snappy_decoder_agrees_with_the_library(
        runs in proptest::collection::vec((0u8..4, 1usize..90), 1..60),
        changes in proptest::collection::vec((any::<usize>(), any::<u8>()), 0..3),
    ) {
        let input: Vec<u8> = runs.into_iter().flat_map(|(byte, count)| (0..count).map(move |at| byte * (at % 50) as u8)).collect();
        let mut block = snap::raw::Encoder::new().compress_vec(&input).unwrap();
        for (at, byte) in changes {
            // The length prefix stays.
            let at = 2 + at % (block.len() - 2);
            block[at] = byte;
        }
        let (mut frame, mut history) = (LongFrame::new(Codec::Snappy, &block, input.len()), None);
        let ours = frame.step(&mut history).ok().map(<[u8]>::to_vec);
        prop_assert_eq!(ours, snap::raw::Decoder::new().decompress_vec(&block).ok());
    }
}

#[test]
fn an_lz4_frame_that_declares_4_mib_blocks_needs_a_large_window_only_for_a_large_block() {
    use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
    let window_for = |zeros: usize| {
        let input = [noise(20_000), vec![0; zeros]].concat();
        let mut encoder =
            FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max4MB), Vec::new());
        encoder.write_all(&input).unwrap();
        read_bounded(Codec::Lz4, &encoder.finish().unwrap(), &input).unwrap()
    };
    assert!(window_for(100_000) <= WINDOW_BYTES_KEPT);
    assert!(window_for(3 << 20) > 3 << 20);
}
