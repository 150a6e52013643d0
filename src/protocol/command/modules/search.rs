//! The commands on indexes. Their arguments depend on a definition, so the leader parses them.

use crate::command::data::{Call, Command, Many, Parsed, SearchKind};

macro_rules! search {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        FtCreate(super::modules::search::define) "ft.create" -5 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable Module [] []} "O(N) where N is the number of indexes"
            "index [ON HASH|JSON] [PREFIX count prefix ...] [option ...] SCHEMA field [AS name] type [option ...] ..."
            "Creates an index of the hashes or JSON documents with some prefixes.",
        FtAlter(super::modules::search::define) "ft.alter" -5 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable Module [] []} "O(N) where N is the number of indexes"
            "index SCHEMA ADD field [AS name] type [option ...] ..."
            "Adds fields to an index.",
        FtDropindex(super::modules::search::define) "ft.dropindex" -2 [WRITE DANGEROUS] NONE Module "8.0.0"
            {Write AllShards Movable Module [] []} "O(N) where N is the number of indexes, or of deleted documents"
            "index [DD]"
            "Deletes an index, and with DD its documents.",
        FtDrop(super::modules::search::define) "ft.drop" -2 [WRITE DANGEROUS] NONE Module "8.0.0"
            {Write AllShards Movable Module [] []} "O(N) where N is the number of indexes, or of deleted documents"
            "index [KEEPDOCS]"
            "Deletes an index, and without KEEPDOCS its documents.",
        FtAliasadd(super::modules::search::define) "ft.aliasadd" 3 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable Module [] []} "O(N) where N is the number of indexes"
            "alias index"
            "Gives an index a further name.",
        FtAliasupdate(super::modules::search::define) "ft.aliasupdate" 3 [WRITE DENYOOM] NONE Module "8.0.0"
            {Write AllShards Movable Module [] []} "O(N) where N is the number of indexes"
            "alias index"
            "Adds an alias, or moves it to another index.",
        FtAliasdel(super::modules::search::define) "ft.aliasdel" 2 [WRITE] NONE Module "8.0.0"
            {Write AllShards Movable Module [] []} "O(N) where N is the number of indexes"
            "alias"
            "Deletes an alias.",
        FtSearch(super::modules::search::query) "ft.search" -3 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable Module [] []} "O(N) where N is the number of examined documents"
            "index query [RETURN count field ...] [SORTBY field [ASC|DESC]] [LIMIT offset count] [option ...]"
            "Returns the number of documents that match a query, and the best ones.",
        FtAggregate(super::modules::search::query) "ft.aggregate" -3 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable Module [] []} "O(N) where N is the number of examined documents"
            "index query [LOAD|APPLY|FILTER|GROUPBY|SORTBY|LIMIT argument ...] ... [WITHCURSOR] [option ...]"
            "Computes, groups and sorts rows from the documents that match a query.",
        FtHybrid(super::modules::search::query) "ft.hybrid" -7 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable Module [] []} "O(N) where N is the number of examined documents"
            "index SEARCH query VSIM @field $parameter [option ...] PARAMS count name value ..."
            "Fuses the best matches of a query with the nearest vectors.",
        FtTagvals(super::modules::search::query) "ft.tagvals" 3 [READONLY DANGEROUS] NONE Module "8.0.0"
            {Read AllShards Movable Module [] []} "O(N) where N is the number of examined documents"
            "index field"
            "Returns the tags of a field.",
        FtInfo(super::modules::search::query) "ft.info" 2 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable Module [] []} "O(N) where N is the number of examined documents"
            "index"
            "Returns the definition, the size and the progress of an index.",
        FtList(super::modules::search::list) "ft._list" 1 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable Module [] []} "O(N) where N is the number of indexes"
            ""
            "Returns the names of the indexes.",
        FtDefinitions(super::modules::search::list) "ft._definitions" 1 [READONLY] NONE Module "8.0.0"
            {Read AllShards Movable Module [] []} "O(N) where N is the number of indexes"
            ""
            "Returns the commands that create the indexes and aliases.",
        FtCursor(super::modules::search::cursor) "ft.cursor" -4 [READONLY NOSCRIPT NO_MULTI] NONE Module "8.0.0"
            {Statistics AllShards Movable Module [] []} "O(N) where N is the number of rows"
            "READ|DEL index cursor [COUNT count]"
            "Returns the next rows of an aggregation, or drops them.",
    ] $($rest)* } };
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
