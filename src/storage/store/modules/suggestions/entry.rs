//! The record of one suggestion.

/// Its parts.
#[derive(Clone, Copy, Default)]
pub(super) struct Suggestion<'a> {
    pub(super) text: &'a [u8],
    pub(super) score: f32,
    /// Empty if it has none.
    pub(super) payload: &'a [u8],
}

impl<'a> Suggestion<'a> {
    /// A malformed record reads as the empty text.
    #[inline]
    pub(super) fn of(record: &'a [u8]) -> Suggestion<'a> {
        let parts = || {
            let (len, rest) = record.split_first_chunk()?;
            let (text, rest) = rest.split_at_checked(u16::from_le_bytes(*len).into())?;
            let (score, payload) = rest.split_first_chunk()?;
            let score = f32::from_le_bytes(*score);
            Some(Suggestion {
                text,
                score,
                payload,
            })
        };
        parts().unwrap_or_default()
    }

    pub(super) fn record(self) -> Vec<u8> {
        let len = u16::try_from(self.text.len()).expect("the length was checked");
        [
            &len.to_le_bytes(),
            self.text,
            &self.score.to_le_bytes(),
            self.payload,
        ]
        .concat()
    }
}
