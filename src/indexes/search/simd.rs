//! The vector instructions of the processor, chosen at run time. All levels compute the same bits.

#[cfg(target_arch = "x86_64")]
use std::arch::x86_64::{__m256i, __m512i};

#[cfg(target_arch = "x86_64")]
use pulp::{
    cast,
    x86::{V3, V4},
};

/// The bytes of a cache line.
pub(super) const LINE_BYTES: usize = 64;
/// The partial sums of a sum of floats.
pub(super) const LANES: usize = 16;

/// An instruction set that the processor has.
#[derive(Debug, Clone, Copy)]
pub(super) enum Level {
    /// SSE2, or NEON on aarch64.
    Baseline,
    #[cfg(target_arch = "x86_64")]
    Avx2(V3),
    #[cfg(target_arch = "x86_64")]
    Avx512(V4),
}

impl Default for Level {
    fn default() -> Level {
        Level::all().last().unwrap_or(Level::Baseline)
    }
}

impl Level {
    /// The levels of this processor, the widest last.
    pub(super) fn all() -> impl Iterator<Item = Level> {
        let all = [
            Some(Level::Baseline),
            #[cfg(target_arch = "x86_64")]
            V3::try_new().map(Level::Avx2),
            #[cfg(target_arch = "x86_64")]
            V4::try_new().map(Level::Avx512),
        ];
        all.into_iter().flatten()
    }

    /// Runs a closure that is compiled for each level. It must be `#[inline(always)]`.
    #[inline(always)]
    pub(super) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        match self {
            Level::Baseline => work(),
            #[cfg(target_arch = "x86_64")]
            Level::Avx2(simd) => simd.vectorize(work),
            #[cfg(target_arch = "x86_64")]
            Level::Avx512(simd) => simd.vectorize(work),
        }
    }

    /// The inner product of signed bytes and of digits of four bits. A line of digits belongs to two lines of bytes:
    /// its low bits to the first one.
    pub(super) fn dot(self, one: &[u8], other: &[u8]) -> i32 {
        match self {
            Level::Baseline => {
                let mut sum = 0;
                let lines = one.as_chunks::<{ 2 * LINE_BYTES }>().0.iter();
                for (bytes, digits) in lines.zip(other.as_chunks::<LINE_BYTES>().0) {
                    for (at, pair) in digits.iter().enumerate() {
                        let term = |at: usize, digit| {
                            i16::from(bytes[at].cast_signed()) * i16::from(digit)
                        };
                        sum += i32::from(term(at, pair & 15) + term(at + LINE_BYTES, pair >> 4));
                    }
                }
                sum
            }
            #[cfg(target_arch = "x86_64")]
            Level::Avx2(simd) => simd.vectorize(
                #[inline(always)]
                move || dot_avx2(simd, one, other),
            ),
            #[cfg(target_arch = "x86_64")]
            Level::Avx512(simd) => simd.vectorize(
                #[inline(always)]
                move || dot_avx512(simd, one, other),
            ),
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn dot_avx2(V3 { avx, avx2, .. }: V3, mut one: &[u8], mut other: &[u8]) -> i32 {
    let (ones, mask) = (avx._mm256_set1_epi16(1), avx._mm256_set1_epi8(15));
    let mut sums = avx._mm256_setzero_si256();
    while let (Some(a), Some(b)) = (one.first_chunk::<128>(), other.first_chunk::<64>()) {
        let (a, b): ([__m256i; 4], [__m256i; 2]) = (cast!(*a), cast!(*b));
        for at in 0..2 {
            let second = avx2._mm256_srli_epi16::<4>(b[at]);
            let pairs = avx2._mm256_add_epi16(
                avx2._mm256_maddubs_epi16(avx2._mm256_and_si256(b[at], mask), a[at]),
                avx2._mm256_maddubs_epi16(avx2._mm256_and_si256(second, mask), a[at + 2]),
            );
            sums = avx2._mm256_add_epi32(sums, avx2._mm256_madd_epi16(pairs, ones));
        }
        (one, other) = (&one[128..], &other[64..]);
    }
    let sums = avx2._mm256_hadd_epi32(sums, sums);
    let sums: [i32; 8] = cast!(avx2._mm256_hadd_epi32(sums, sums));
    sums[0] + sums[4]
}

#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn dot_avx512(simd: V4, mut one: &[u8], mut other: &[u8]) -> i32 {
    let (words, bytes) = (simd.avx512f, simd.avx512bw);
    let (ones, mask) = (words._mm512_set1_epi16(1), words._mm512_set1_epi8(15));
    let mut sums = words._mm512_setzero_si512();
    while let (Some(a), Some(b)) = (one.first_chunk::<128>(), other.first_chunk::<64>()) {
        let (a, b): ([__m512i; 2], __m512i) = (cast!(*a), cast!(*b));
        let second = bytes._mm512_srli_epi16::<4>(b);
        let pairs = bytes._mm512_add_epi16(
            bytes._mm512_maddubs_epi16(words._mm512_and_si512(b, mask), a[0]),
            bytes._mm512_maddubs_epi16(words._mm512_and_si512(second, mask), a[1]),
        );
        sums = words._mm512_add_epi32(sums, bytes._mm512_madd_epi16(pairs, ones));
        (one, other) = (&one[128..], &other[64..]);
    }
    words._mm512_reduce_add_epi32(sums)
}

/// Begins to load items into the CPU cache.
#[inline(always)]
pub(super) fn prefetch<T>(items: &[T]) {
    let mut at = 0;
    while at < items.len() {
        prefetch_index::prefetch_index(items, at);
        at += LINE_BYTES.div_ceil(size_of::<T>());
    }
}
