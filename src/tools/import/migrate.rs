//! `marline import redis://HOST:PORT`: imports the data of a running Redis or Valkey server.
//!
//! The keys of its snapshot are written as they arrive: unlike a file, it cannot be verified before. With `--follow`,
//! the commands that the source executes meanwhile and afterwards are applied, too.

use super::expiries::Expiries;
use super::follow::Follower;
use super::importer::{Importer, REPLY_TIMEOUT};
use super::replication::{self, BUFFER_HINT, Replication, Status};
use crate::config::DATABASES;
use crate::tools::connection::Target;
use crate::tools::options::{Migration, Options};
use crate::tools::output::{print_error, progress_bar};
use crate::tools::{EXIT_ERROR, EXIT_OK, Failure, Tool};
use crate::wire::rdb::error::{RdbError, UNREADABLE};
use crate::wire::rdb::{Event, Rdb};

const PUBLIC_PASSWORD: &str = "warning: every user of this machine can read the password of the source on the command \
    line; --source-password-file FILE avoids that";

/// Imports from a running server. The exit code is 1 if anything was left out.
pub(in crate::tools) fn run(options: &Options, migration: &Migration) -> Result<i32, Failure> {
    let mut source = Target::new(&migration.source)?.with_default_timeout(REPLY_TIMEOUT);
    if let Some(password) = &migration.password {
        print_error(Tool::Import, PUBLIC_PASSWORD);
        source = source.with_password(password);
    }
    let bar = progress_bar(None, "{spinner} {msg}");
    let target = Target::new(options)?;
    let mut importer = Importer::open(&target, options.timeout, migration.keep_existing, &bar)?;
    let mut status = Status::new(&source);
    if migration.follow {
        // Fails now, and not after the snapshot, if the user lacks the right.
        let offset = status.offset();
        offset.map_err(|error| replication::failure(&source, &error))?;
    }
    let mut replication = Replication::open(&source)?;
    let mut expiries = Expiries::default();
    let postponed = migration.follow.then_some(&mut expiries);
    let read = read_snapshot(&source, &mut replication, &mut importer, postponed);
    let read = read.and_then(|db| importer.finish().map(|()| db));
    bar.finish_and_clear();
    importer.tally.print()?;
    let followed = read.and_then(|db| match migration.follow {
        false => Ok(true),
        true => {
            let expiries = &mut expiries;
            Follower::open(&mut replication, status, &target, expiries, db)?.run()
        }
    });
    // Also after a failure: the source does not delete expired keys from now on.
    let restored = expiries.restore(&target);
    let is_complete = followed? && importer.tally.is_complete();
    restored?;
    Ok(match is_complete {
        true => EXIT_OK,
        false => EXIT_ERROR,
    })
}

/// Passes the keys of the snapshot to the importer. Returns the database of the first commands after it.
fn read_snapshot(
    source: &Target<'_>,
    replication: &mut Replication<'_>,
    importer: &mut Importer<'_>,
    mut expiries: Option<&mut Expiries>,
) -> Result<u64, Failure> {
    importer
        .bar
        .set_message("waiting for the snapshot of the source");
    let failed = |error: RdbError| {
        let hint = match error.reason.starts_with(UNREADABLE) {
            true => BUFFER_HINT,
            false => "",
        };
        let message = format!("{source}: the snapshot {error}\nThe import is incomplete. {hint}");
        Failure::error(message.trim_end())
    };
    let mut shown = 0;
    let mut rdb = Rdb::new(replication.snapshot()?).map_err(failed)?;
    while let Some(mut event) = rdb.next_event().map_err(failed)? {
        if let (Event::Key(key), Some(expiries)) = (&mut event, &mut expiries)
            && let (Some(at_ms), Ok(db)) = (&mut key.expires_ms, u8::try_from(key.db))
            && db < DATABASES
        {
            *at_ms = expiries.postpone(db, &key.name, *at_ms);
        }
        importer.handle(event)?;
        if rdb.offset() >> 20 != shown {
            shown = rdb.offset() >> 20;
            let message = format!("importing the snapshot: {shown} MiB");
            importer.bar.set_message(message);
        }
    }
    Ok(rdb.stream_db())
}
