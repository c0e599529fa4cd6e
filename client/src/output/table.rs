//! Text tables. Scripts parse them, so they have the layouts of Anchor Fleet and Convox, two
//! platforms whose commands fleet accepts.
//!
//! Columns are separated by two spaces, and no line ends in a space. All cells are escaped.

use std::fmt::Display;

use super::escape::escape;

/// A table with one line for each of `rows`, defined column by column.
pub(crate) struct Table<'a, R> {
    rows: &'a [R],
    /// Whether a line of dashes follows the header.
    ruled: bool,
    columns: Vec<Column>,
}

struct Column {
    cells: Vec<String>,
    width: usize,
    right_aligned: bool,
}

impl<'a, R> Table<'a, R> {
    /// Returns a table in the layout of Convox, with no line below the header.
    pub(crate) fn plain(rows: &'a [R]) -> Self {
        Self {
            rows,
            ruled: false,
            columns: Vec::new(),
        }
    }

    /// Returns a table in the layout of Anchor Fleet: a line of dashes below the header, and each
    /// column at least two characters wider than its header.
    pub(crate) fn ruled(rows: &'a [R]) -> Self {
        Self {
            ruled: true,
            ..Self::plain(rows)
        }
    }

    /// Adds a left-aligned column.
    pub(crate) fn column<D: Display>(mut self, header: &str, cell: impl Fn(&'a R) -> D) -> Self {
        let cells = self.rows.iter().map(|row| escape(&cell(row).to_string()));
        let cells = std::iter::once(header.to_owned()).chain(cells).collect();
        let min_width = if self.ruled { header.len() + 2 } else { 0 };
        let mut column = Column::new(cells, min_width);
        if self.ruled {
            column.cells.insert(1, "-".repeat(column.width));
        }
        self.columns.push(column);
        self
    }

    /// Adds a right-aligned column.
    pub(crate) fn right<D: Display>(self, header: &str, cell: impl Fn(&'a R) -> D) -> Self {
        let mut table = self.column(header, cell);
        if let Some(column) = table.columns.last_mut() {
            column.right_aligned = true;
        }
        table
    }

    /// Removes the column that was added last, unless `shown` is set.
    pub(crate) fn only_if(mut self, shown: bool) -> Self {
        if !shown {
            self.columns.pop();
        }
        self
    }

    pub(crate) fn render(&self) -> String {
        render(&self.columns)
    }

    /// Returns `heading` and the table, or nothing if it has no rows.
    pub(crate) fn render_below(&self, heading: &str) -> String {
        if self.rows.is_empty() {
            return String::new();
        }
        format!("{heading}{}", self.render())
    }
}

/// Names and values, one pair on each line.
#[derive(Debug, Default)]
pub(crate) struct Block {
    names: Vec<String>,
    values: Vec<String>,
}

impl Block {
    pub(crate) fn row(&mut self, name: &str, value: impl Display) {
        self.names.push(escape(name));
        self.values.push(escape(&value.to_string()));
    }

    /// Adds a row unless `value` is empty.
    pub(crate) fn optional_row(&mut self, name: &str, value: impl Display) {
        let value = value.to_string();
        if !value.is_empty() {
            self.row(name, value);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Renders the rows between two lines of dashes, as Anchor Fleet does.
    pub(crate) fn render(self) -> String {
        let mut columns = self.into_columns();
        for column in &mut columns {
            column.cells.insert(0, "-".repeat(column.width));
            column.cells.push("-".repeat(column.width));
        }
        render(&columns)
    }

    /// Renders the rows without lines of dashes, as Convox does.
    pub(crate) fn render_plain(self) -> String {
        render(&self.into_columns())
    }

    fn into_columns(self) -> [Column; 2] {
        [self.names, self.values].map(|cells| Column::new(cells, 0))
    }
}

impl Column {
    fn new(cells: Vec<String>, min_width: usize) -> Self {
        // Double-width characters misalign a row, but valid names have none.
        let widths = cells.iter().map(|cell| cell.chars().count());
        Self {
            width: widths.fold(min_width, usize::max),
            cells,
            right_aligned: false,
        }
    }
}

fn render(columns: &[Column]) -> String {
    let line = |index: usize| {
        let padded = |column: &Column| match (&column.cells[index], column.width) {
            (cell, width) if column.right_aligned => padding(cell, width) + cell,
            (cell, width) => cell.clone() + &padding(cell, width),
        };
        let cells: Vec<_> = columns.iter().map(padded).collect();
        cells.join("  ").trim_end_matches(' ').to_owned() + "\n"
    };
    let height = columns.first().map_or(0, |column| column.cells.len());
    (0..height).map(line).collect()
}

/// Returns the spaces that fill `cell` to `width`. The padding of `format!` panics for a width
/// above 65,535, and the value of a variable can be longer.
fn padding(cell: &str, width: usize) -> String {
    " ".repeat(width - cell.chars().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ruled_columns_are_wider_than_their_header() {
        let rows = [("a", 10), ("\x1b[2Jlonger", 7)];
        let table = Table::ruled(&rows)
            .column("name", |row| row.0)
            .right("n", |row| row.1);
        assert_eq!(
            table.render(),
            "name             n\n-------------  ---\na               10\n\\x1b[2Jlonger    7\n"
        );
    }

    #[test]
    fn no_line_of_a_block_ends_in_a_space() {
        let mut block = Block::default();
        block.row("previous release", "");
        block.row("name", "prod");
        assert_eq!(
            block.render(),
            "----------------  ----\nprevious release\nname              prod\n----------------  ----\n"
        );
    }

    #[test]
    fn plain_tables_have_no_line_of_dashes() {
        let table = Table::plain(&["RABCDEFGHIJ"])
            .column("ID", |id| id)
            .column("STATUS", |_| "");
        assert_eq!(table.render(), "ID           STATUS\nRABCDEFGHIJ\n");
    }
}
