//! A complete result, from which the client takes rows in any order.

use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};

use bytes::BytesMut;
use pgwire::messages::data::{
    FieldDescription, MESSAGE_TYPE_BYTE_PARAMETER_DESCRITION, MESSAGE_TYPE_BYTE_ROW_DESCRITION,
    ParameterDescription, RowDescription,
};
use pgwire::messages::{DecodeContext, Message};

use super::link::Result;
use crate::temporary::{BLOCK_BYTES, TemporaryFile};

/// Rows between two whose offsets are kept.
const STRIDE: i64 = 128;

/// The messages of a result.
pub struct Rows {
    /// The messages `NoticeResponse`.
    pub notices: Vec<u8>,
    /// The types of the parameters, if only the columns were requested.
    pub parameters: Vec<u32>,
    /// The message `RowDescription`, and its fields.
    pub description: Vec<u8>,
    pub columns: Vec<FieldDescription>,
    file: BufReader<TemporaryFile>,
    /// The offset of the first row in the file.
    start: u64,
    /// The number of the row that was read last: 0 before the first, and one more than their count after the last.
    position: i64,
    /// Their count and the offset of every [`STRIDE`]th, once they are needed.
    index: Option<(i64, Vec<u64>)>,
}

fn read_message(input: &mut impl Read) -> Result<Vec<u8>> {
    let mut head = [0; 5];
    input.read_exact(&mut head)?;
    let ([_, length @ ..], mut message) = (head, head.to_vec());
    input
        .take(u32::from_be_bytes(length).saturating_sub(4).into())
        .read_to_end(&mut message)?;
    Ok(message)
}

impl Rows {
    /// Reads the messages that precede the rows in a reply of the node.
    pub fn new(file: TemporaryFile, context: &DecodeContext) -> Result<Rows> {
        let mut file = BufReader::with_capacity(BLOCK_BYTES, file);
        let (mut notices, mut parameters) = (Vec::new(), None);
        let description = loop {
            let message = read_message(&mut file)?;
            match message[0] {
                MESSAGE_TYPE_BYTE_ROW_DESCRITION => break message,
                MESSAGE_TYPE_BYTE_PARAMETER_DESCRITION => {
                    parameters = ParameterDescription::decode(&mut message[..].into(), context)?;
                }
                _ => notices.extend(message),
            }
        };
        let columns = RowDescription::decode(&mut BytesMut::from(&description[..]), context)?;
        Ok(Rows {
            notices,
            parameters: parameters.map(|it| it.types).unwrap_or_default(),
            description,
            columns: columns.map(|it| it.fields).unwrap_or_default(),
            start: file.stream_position()?,
            file,
            position: 0,
            index: None,
        })
    }

    /// The types of the columns, each with its scale. JDBC rounds numbers to the scale that it has received.
    pub fn types(&self) -> Vec<(u32, i16)> {
        let pair = |it: &FieldDescription| (it.type_id, it.type_modifier as i16);
        self.columns.iter().map(pair).collect()
    }

    pub fn position(&self) -> i64 {
        self.position
    }

    /// Whether no row follows.
    pub fn is_finished(&mut self) -> Result<bool> {
        Ok(self.file.fill_buf()?.is_empty())
    }

    /// The message `DataRow` of the next row.
    pub fn next(&mut self) -> Result<Option<Vec<u8>>> {
        if self.is_finished()? {
            return Ok(None);
        }
        self.position += 1;
        read_message(&mut self.file).map(Some)
    }

    /// The number of rows.
    pub fn count(&mut self) -> Result<i64> {
        if let Some((count, _)) = self.index {
            return Ok(count);
        }
        let current = self.file.stream_position()?;
        let (mut count, mut offsets) = (0, Vec::new());
        let mut offset = self.file.seek(SeekFrom::Start(self.start))?;
        loop {
            offsets.extend((count % STRIDE == 0).then_some(offset));
            if self.is_finished()? {
                break;
            }
            offset += read_message(&mut self.file)?.len() as u64;
            count += 1;
        }
        self.file.seek(SeekFrom::Start(current))?;
        self.index = Some((count, offsets));
        Ok(count)
    }

    /// Moves to a position between 0 and one more than the [count](Self::count).
    pub fn seek(&mut self, position: i64) -> Result<()> {
        let row = position.min(self.count()?);
        if let Some((_, offsets)) = &self.index
            && !(0..STRIDE).contains(&(row - self.position))
        {
            self.file
                .seek(SeekFrom::Start(offsets[(row / STRIDE) as usize]))?;
            self.position = row / STRIDE * STRIDE;
        }
        while self.position < row && self.next()?.is_some() {}
        self.position = position;
        Ok(())
    }
}
