//! The commands on indexes. Their arguments depend on a definition, so the leader parses them.

use super::{DOCUMENTS_FORMAT, SEARCH_BOXES_FORMAT};
use crate::command::data::{Call, Command, Many, Parsed, SearchKind};
use crate::command::parse::is;
use crate::wire::rdb::index::{VACANCY, options};

macro_rules! search {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        FtCreate(super::modules::search::define) "ft.create" -5 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of indexes"
            "index [ON HASH|JSON] [PREFIX count prefix ...] [option ...] SCHEMA field [AS name] type [option ...] ..."
            "Creates an index of the hashes or JSON documents with some prefixes.",
        FtAlter(super::modules::search::define) "ft.alter" -5 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of indexes"
            "index SCHEMA ADD field [AS name] type [option ...] ..."
            "Adds fields to an index.",
        FtDropindex(super::modules::search::define) "ft.dropindex" -2 [WRITE DANGEROUS] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of indexes, or of deleted documents"
            "index [DD]"
            "Deletes an index, and with DD its documents.",
        FtDrop(super::modules::search::define) "ft.drop" -2 [WRITE DANGEROUS] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of indexes, or of deleted documents"
            "index [KEEPDOCS]"
            "Deletes an index, and without KEEPDOCS its documents.",
        FtAliasadd(super::modules::search::define) "ft.aliasadd" 3 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of indexes"
            "alias index"
            "Gives an index a further name.",
        FtAliasupdate(super::modules::search::define) "ft.aliasupdate" 3 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of indexes"
            "alias index"
            "Adds an alias, or moves it to another index.",
        FtAliasdel(super::modules::search::define) "ft.aliasdel" 2 [WRITE] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of indexes"
            "alias"
            "Deletes an alias.",
        FtSearch(super::modules::search::query) "ft.search" -3 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of examined documents"
            "index query [RETURN count field ...] [SORTBY field [ASC|DESC]] [LIMIT offset count] [option ...]"
            "Returns the number of documents that match a query, and the best ones.",
        FtAggregate(super::modules::search::query) "ft.aggregate" -3 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of examined documents"
            "index query [LOAD|APPLY|FILTER|GROUPBY|SORTBY|LIMIT argument ...] ... [WITHCURSOR] [option ...]"
            "Computes, groups and sorts rows from the documents that match a query.",
        FtHybrid(super::modules::search::query) "ft.hybrid" -7 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of examined documents"
            "index SEARCH query VSIM @field $parameter [option ...] PARAMS count name value ..."
            "Fuses the best matches of a query with the nearest vectors.",
        FtTagvals(super::modules::search::query) "ft.tagvals" 3 [READONLY DANGEROUS] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of examined documents"
            "index field"
            "Returns the tags of a field.",
        FtInfo(super::modules::search::query) "ft.info" 2 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of examined documents"
            "index"
            "Returns the definition, the size and the progress of an index.",
        FtExplain(super::modules::search::query) "ft.explain" -3 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of words in the query"
            "index query [option ...]"
            "Returns the structure of a query as a text.",
        FtExplaincli(super::modules::search::query) "ft.explaincli" -3 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of words in the query"
            "index query [option ...]"
            "Returns the structure of a query as a list of lines.",
        FtProfile(super::modules::search::query) "ft.profile" -5 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of examined documents"
            "index SEARCH|AGGREGATE|HYBRID [LIMITED] QUERY query [option ...]"
            "Runs a query, and adds the matches and the time of each of its parts.",
        FtSpellcheck(super::modules::search::query) "ft.spellcheck" -3 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of terms in the index"
            "index query [DISTANCE edits] [TERMS INCLUDE|EXCLUDE dictionary ...] [option ...]"
            "Suggests corrections for the words of a query that no document has.",
        FtSynupdate(super::modules::search::define) "ft.synupdate" -4 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of words"
            "index group word [word ...]"
            "Adds words to a group of synonyms.",
        FtSyndump(super::modules::search::list) "ft.syndump" 2 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of synonyms"
            "index"
            "Returns the synonyms of an index, each with its groups.",
        FtDictadd(super::modules::search::define) "ft.dictadd" -3 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of words"
            "dictionary word [word ...]"
            "Adds words to a dictionary for FT.SPELLCHECK.",
        FtDictdel(super::modules::search::define) "ft.dictdel" -3 [WRITE] NONE Module "8.0.0"
            {Write AllShards Movable [] []} "O(N) where N is the number of words"
            "dictionary word [word ...]"
            "Deletes words from a dictionary.",
        FtDictdump(super::modules::search::list) "ft.dictdump" 2 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of words"
            "dictionary"
            "Returns the words of a dictionary.",
        FtList(super::modules::search::list) "ft._list" 1 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of indexes"
            ""
            "Returns the names of the indexes.",
        FtDefinitions(super::modules::search::list) "ft._definitions" 1 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable [] []} "O(N) where N is the number of indexes"
            ""
            "Returns the commands that create the indexes, aliases, synonyms and dictionaries.",
        FtCursor(super::modules::search::cursor) "ft.cursor" -4 [READONLY NOSCRIPT NO_MULTI] NONE Module "8.0.0"
            {Statistics AllShards Movable [] []} "O(N) where N is the number of rows"
            "READ|DEL index cursor [COUNT count]"
            "Returns the next rows of an aggregation, or drops them.",
    ] $($rest)* } };
}

/// The file format that a command on indexes needs.
pub fn format<'a>(words: impl Iterator<Item = &'a [u8]>) -> u16 {
    const LATER: &str = "FT.EXPLAIN FT.EXPLAINCLI FT.PROFILE FT.SPELLCHECK FT.SYNUPDATE FT.SYNDUMP FT.DICTADD \
        FT.DICTDEL FT.DICTDUMP";
    let mut words = words.peekable();
    let verb = words.peek().copied().unwrap_or_default();
    let is_later = LATER.split(' ').chain([VACANCY]).any(|it| is(verb, it))
        || is(verb, "FT.CREATE") && options(words).any(|(_, it)| is(it, "TOKENIZER"));
    match is_later {
        true => SEARCH_BOXES_FORMAT,
        false => DOCUMENTS_FORMAT,
    }
}

pub(in crate::command) fn define(request: Call<'_>) -> Parsed<'_> {
    Ok(Command::Many(Many::Search(
        SearchKind::Define,
        request.args,
    )))
}

pub(in crate::command) fn query(request: Call<'_>) -> Parsed<'_> {
    Ok(Command::Many(Many::Search(SearchKind::Query, request.args)))
}

pub(in crate::command) fn list(request: Call<'_>) -> Parsed<'_> {
    Ok(Command::Many(Many::Search(SearchKind::List, request.args)))
}

pub(in crate::command) fn cursor(request: Call<'_>) -> Parsed<'_> {
    Ok(Command::Many(Many::Search(
        SearchKind::Cursor,
        request.args,
    )))
}
