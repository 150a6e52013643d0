//! A table whose clones share its pages until they change them.

use std::sync::Arc;

/// Rows of equal width, by their numbers.
#[derive(Clone)]
pub(super) struct Pages<T> {
    pages: Vec<Arc<Vec<T>>>,
    width: usize,
    /// The binary logarithm of the rows of a page.
    shift: u32,
    len: u32,
    /// The bytes that were added or copied so far.
    pub(super) written: usize,
}

impl<T: Copy> Pages<T> {
    /// An empty table with so many items in a row.
    pub(super) fn new(width: usize, page_bytes_max: usize) -> Pages<T> {
        Pages {
            pages: Vec::new(),
            width,
            shift: (page_bytes_max / (width * size_of::<T>()).max(1))
                .max(1)
                .ilog2(),
            len: 0,
            written: 0,
        }
    }

    pub(super) fn len(&self) -> u32 {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        let full = self.pages.len().saturating_sub(1) * (self.width << self.shift);
        (full + self.pages.last().map_or(0, |it| it.capacity())) * size_of::<T>()
    }

    #[inline(always)]
    fn place(&self, row: u32) -> (usize, usize) {
        let within = row & !(u32::MAX << self.shift);
        ((row >> self.shift) as usize, within as usize * self.width)
    }

    #[inline(always)]
    pub(super) fn row(&self, row: u32) -> &[T] {
        let (page, at) = self.place(row);
        &self.pages[page][at..at + self.width]
    }

    /// The first item of a row.
    #[inline(always)]
    pub(super) fn get(&self, row: u32) -> T {
        let (page, at) = self.place(row);
        self.pages[page][at]
    }

    /// The first items of all rows.
    pub(super) fn iter(&self) -> impl Iterator<Item = T> {
        (0..self.len).map(|it| self.get(it))
    }

    fn page_mut(&mut self, page: usize) -> &mut Vec<T> {
        let page = &mut self.pages[page];
        if Arc::strong_count(page) > 1 {
            self.written += size_of_val(&page[..]);
        }
        Arc::make_mut(page)
    }

    pub(super) fn row_mut(&mut self, row: u32) -> &mut [T] {
        let ((page, at), width) = (self.place(row), self.width);
        &mut self.page_mut(page)[at..at + width]
    }

    /// Fills a row with an item. It adds the row if that is the next one.
    pub(super) fn set(&mut self, row: u32, item: T) {
        if row < self.len {
            return self.row_mut(row).fill(item);
        }
        assert_eq!(row, self.len, "a table has no gaps");
        let ((page, at), width) = (self.place(row), self.width);
        self.pages.resize_with(page + 1, Arc::default);
        // Only the first page grows in steps.
        let rows = (row as usize + 1).next_power_of_two().min(1 << self.shift);
        let page = self.page_mut(page);
        page.truncate(at);
        page.reserve_exact(rows * width - at);
        page.resize(at + width, item);
        self.len += 1;
        self.written += width * size_of::<T>();
    }

    pub(super) fn push(&mut self, item: T) {
        self.set(self.len, item);
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        self.len = self.len.checked_sub(1)?;
        let last = self.get(self.len);
        self.pages
            .truncate(self.len.div_ceil(1 << self.shift) as usize);
        Some(last)
    }

    /// Replaces all rows.
    pub(super) fn assign(&mut self, items: &[T]) {
        self.pages = Vec::from_iter(
            items
                .chunks(self.width << self.shift)
                .map(|it| Arc::new(it.to_vec())),
        );
        self.len = (items.len() / self.width) as u32;
        self.written += size_of_val(items);
    }
}
