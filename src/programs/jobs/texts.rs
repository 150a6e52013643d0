//! Help texts of the commands.

use super::arguments::Help;

#[rustfmt::skip]
pub(super) const WORK: Help = Help {
    options: &[
        ("slots", "N", "programs that run at the same time (default: CPUs; for a stream without --window, 1)"),
        ("directory", "PATH", "tasks may read the files below it; can be repeated (default: the working directory)"),
        ("private-files", "", "also read archives, hidden files, and files with a secret's mode, such as 0600"),
        ("stall-limit", "SECONDS", "end a program without progress after this time (default 600; 0: never)"),
        ("memory", "BYTES", "memory that each process of the program may use, such as 512mb"),
        ("ok-exit", "CODES", "exit codes that mean success, such as 0,1 for grep (default 0)"),
        ("read-keys", "", "read the keys that tasks of an older marline map name, with the permissions of the worker"),
        ("stream", "KEY", "run the program on the entries of this stream"),
        ("window", "TIME", "start a program for the entries of each period, such as 60s, 5m or 1h"),
        ("into", "KEY", "append the output to this stream (default: stdout)"),
        ("batch-lines", "N", "start the program of a stream again after this many lines (default 10000)"),
        ("batch-time", "TIME", "start it again at the latest this long after its first line (default 60s)"),
        ("terminal", "", "give the program of a stream a terminal as stdout, so that it prints each line at once"),
    ],
    usage: "\
Usage: marline work NAME [options] -- PROGRAM [argument ...]

Offers a program under a name, and runs it on this machine for the tasks of `marline map NAME`. The
program reads the lines of a task from stdin, and prints its results to stdout.",
    notes: "
Clients can only name a program, not choose it or its arguments. Start as many workers as there are
machines; each needs the files of the jobs under the same paths.

A worker opens only files below its working directory, or below those of --directory; / does not count.
Links are resolved first. It refuses the data directories of nodes, and files with passwords and keys.

A program that fails is tried four times, on any worker, with pauses of 1, 2 and 4 s. The variables
MARLINE_JOB, MARLINE_TASK, MARLINE_ATTEMPT and, for files, MARLINE_FILE describe the task. Without
input, output and messages for --stall-limit, a program is ended.

--stream KEY: the program gets the entries of a stream instead, as they arrive; several workers share them.
After a batch of lines its input ends, and it is started again; if it fails, the batch is repeated.
With --window, it is started for each period of time, and its output is stored in --into exactly once.
See docs/live-data.md.

Ctrl-C or SIGTERM: running programs finish, then the worker ends. The second signal ends the programs,
and other workers repeat their tasks.

Exit codes: 0 stopped on request · 1 error · 2 usage · 4 cannot connect.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY, MARLINE_LOG.

Examples:
  marline work count -- sh -c 'tr -cs A-Za-z \"\\n\" | sort | uniq -c'
  marline work errors --ok-exit 0,1 -- grep ERROR
  marline work minutes --stream access --window 60s --into counts -- wc -l
",
};

#[rustfmt::skip]
pub(super) const MAP: Help = Help {
    options: &[
        ("input", "SOURCE", "files, a directory, - for stdin, keys:PREFIX, strings:PREFIX or stream:KEY"),
        ("split", "BYTES", "length of a task (default 64mb, of stdin 1mb)"),
        ("header", "", "the input is CSV: each task begins with its first record"),
        ("header-rows", "N", "as --header, with the first N records, such as a title and the names"),
        ("raw", "", "pass any bytes, also archives, without decoding; only .gz files are decompressed"),
        ("reduce", "NAME", "offered program that gets all results as its input"),
        ("output", "FILE", "file for the results (default: stdout)"),
        ("into", "PREFIX", "store each line `key TAB value` of the results as a key; keys must not repeat"),
        ("resume", "ID", "wait for the results of a job that was started before"),
    ],
    usage: "\
Usage: marline map NAME --input SOURCE [options]
       marline map --resume ID [options]

Cuts an input into tasks for the workers that offer the program NAME, and prints their results in the
order of the input.",
    notes: "
Sources: files, patterns such as 'logs/*.gz', and directories without hidden files and markers, which the
workers must see under the same paths; - for stdin; keys:PREFIX for lines `key TAB value`; stream:KEY for
a line of each entry. Files are cut at line ends into tasks of about --split bytes; .csv files and inputs with
--header are cut between records. keys: refuses keys that are not strings; strings:PREFIX omits them.

Programs get lines that end in LF, without a byte order mark. UTF-16 with such a mark becomes UTF-8; other
bytes are unchanged. gzip, bzip2, xz and zstd are decompressed. Files that are compressed or in UTF-16 are
not cut. Archives and other binary files need --raw.

--reduce NAME: another offered program gets all results, in order, as one input, and its result is printed.

Ctrl-C ends only this command. The job continues, and --resume prints its results on any machine. Results
are kept for 7 days, or until they were delivered. If a task fails, the others continue; the exit code is
then 1, and the messages name the task.

Exit codes: 0 success · 1 a task has failed, or the results cannot be written · 2 usage · 4 cannot connect,
or connection lost · 130 Ctrl-C.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.

Examples:
  marline map errors --input 'logs/*.gz' > errors.txt
  marline map count --input logs --reduce total --into words:
  zcat huge.gz | marline map count --input -
",
};

#[rustfmt::skip]
pub(super) const JOBS: Help = Help {
    options: &[],
    usage: "\
Usage: marline jobs [options] [list]
       marline jobs [options] show ID
       marline jobs [options] log ID [TASK]
       marline jobs [options] cancel ID
       marline jobs [options] retry ID

Shows and changes the jobs that `marline map` has started: your own, or with the permission for the keys
marline:* those of all users. `log` prints the messages of the program, and why attempts have failed. `retry`
repeats the tasks that have failed four times.",
    notes: "
Exit codes: 0 success · 1 there is no such job, or it has ended · 2 usage · 4 cannot connect.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.
",
};
