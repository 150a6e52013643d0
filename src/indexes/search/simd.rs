//! The vector instructions of the processor, chosen at run time. All levels compute the same bits.

#[cfg(target_arch = "x86_64")]
use pulp::{
    cast,
    x86::{V3, V4},
};

/// The bytes of a cache line. The length of a code is a multiple.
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

    /// The inner product of two codes.
    pub(super) fn dot(self, one: &[i8], other: &[i8]) -> i32 {
        match self {
            Level::Baseline => {
                let products = one
                    .iter()
                    .zip(other)
                    .map(|(&a, &b)| i32::from(a) * i32::from(b));
                products.fold(0, i32::wrapping_add)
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

/// No element is -128, so the sum of two products fits into 16 bits.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn dot_avx2(V3 { avx, avx2, .. }: V3, mut one: &[i8], mut other: &[i8]) -> i32 {
    let (mut sums, ones) = (avx._mm256_setzero_si256(), avx._mm256_set1_epi16(1));
    while let (Some(a), Some(b)) = (one.first_chunk::<32>(), other.first_chunk::<32>()) {
        let (a, b) = (cast!(*a), cast!(*b));
        let pairs = avx2._mm256_maddubs_epi16(avx2._mm256_abs_epi8(a), avx2._mm256_sign_epi8(b, a));
        sums = avx2._mm256_add_epi32(sums, avx2._mm256_madd_epi16(pairs, ones));
        (one, other) = (&one[32..], &other[32..]);
    }
    let sums = avx2._mm256_hadd_epi32(sums, sums);
    let sums: [i32; 8] = cast!(avx2._mm256_hadd_epi32(sums, sums));
    sums[0] + sums[4]
}

#[cfg(target_arch = "x86_64")]
#[inline(always)]
fn dot_avx512(simd: V4, mut one: &[i8], mut other: &[i8]) -> i32 {
    let (words, bytes) = (simd.avx512f, simd.avx512bw);
    let (zero, ones) = (words._mm512_setzero_si512(), words._mm512_set1_epi16(1));
    let mut sums = zero;
    while let (Some(a), Some(b)) = (one.first_chunk::<64>(), other.first_chunk::<64>()) {
        let (a, b) = (cast!(*a), cast!(*b));
        let signed = bytes._mm512_mask_sub_epi8(b, bytes._mm512_movepi8_mask(a), zero, b);
        let pairs = bytes._mm512_maddubs_epi16(bytes._mm512_abs_epi8(a), signed);
        sums = words._mm512_add_epi32(sums, bytes._mm512_madd_epi16(pairs, ones));
        (one, other) = (&one[64..], &other[64..]);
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
