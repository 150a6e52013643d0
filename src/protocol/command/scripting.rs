//! The rows of commands on scripts and functions.

macro_rules! scripting_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Script "script" -2 [] NONE None "2.6.0"
            {Read AnyNode Movable [] []} "Depends on subcommand."
            ""
            "Lua scripts that EVALSHA runs.",
        ScriptDebug "script|debug" 3 [NOSCRIPT] NONE Scripting "3.2.0"
            {Read AnyNode Movable [] []} "O(1)"
            "<NO|YES|SYNC>"
            "Accepts NO: there is no debugger for scripts.",
        ScriptExists "script|exists" -3 [NOSCRIPT] NONE Scripting "2.6.0"
            {Read AnyNode Movable [] []} "O(N) where N is the number of arguments"
            "sha1 [sha1 ...]"
            "Returns 1 for each script that the node knows, otherwise 0.",
        ScriptFlush "script|flush" -2 [NOSCRIPT] NONE Scripting "2.6.0"
            {ScriptCache AnyNode Movable [] []} "O(N) where N is the number of scripts"
            "[ASYNC|SYNC]"
            "Deletes all scripts.",
        ScriptHelp "script|help" 2 [LOADING] NONE Scripting "5.0.0"
            {Read AnyNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        ScriptKill "script|kill" 2 [NOSCRIPT ALLOW_BUSY] NONE Scripting "2.6.0"
            {Admin AnyNode Movable [] []} "O(1)"
            ""
            "Stops the script that is running on any node, and undoes its changes.",
        ScriptLoad "script|load" 3 [NOSCRIPT] NONE Scripting "2.6.0"
            {ScriptCache AnyNode Movable [] []} "O(N) where N is the length of the script"
            "script"
            "Adds a script to every node; returns its hash.",
        ScriptShow "script|show" 3 [NOSCRIPT] NONE Scripting "8.0.0"
            {Read AnyNode Movable [] []} "O(N) where N is the length of the script"
            "sha1"
            "Returns the text of a script.",
        Eval "eval" -3 [NOSCRIPT] COUNTED_SECOND Scripting "2.6.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "Depends on the script"
            "script numkeys [key [key ...]] [arg [arg ...]]"
            "Runs a Lua script atomically.",
        EvalRo "eval_ro" -3 [NOSCRIPT] COUNTED_SECOND Scripting "7.0.0"
            {Read Leader Movable [RO ACCESS] []} "Depends on the script"
            "script numkeys [key [key ...]] [arg [arg ...]]"
            "Runs a Lua script that only reads.",
        Evalsha "evalsha" -3 [NOSCRIPT] COUNTED_SECOND Scripting "2.6.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "Depends on the script"
            "sha1 numkeys [key [key ...]] [arg [arg ...]]"
            "Runs a script that the node knows.",
        EvalshaRo "evalsha_ro" -3 [NOSCRIPT] COUNTED_SECOND Scripting "7.0.0"
            {Read Leader Movable [RO ACCESS] []} "Depends on the script"
            "sha1 numkeys [key [key ...]] [arg [arg ...]]"
            "Runs a script that the node knows and that only reads.",
        Fcall "fcall" -3 [NOSCRIPT] COUNTED_SECOND Scripting "7.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "Depends on the function"
            "function numkeys [key [key ...]] [arg [arg ...]]"
            "Calls a function atomically.",
        FcallRo "fcall_ro" -3 [NOSCRIPT] COUNTED_SECOND Scripting "7.0.0"
            {Read Leader Movable [RO ACCESS] []} "Depends on the function"
            "function numkeys [key [key ...]] [arg [arg ...]]"
            "Calls a function that only reads.",
        Function "function" -2 [] NONE None "7.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Manages function libraries, whose Lua functions FCALL calls.",
        FunctionDelete "function|delete" 3 [WRITE NOSCRIPT] NONE Scripting "7.0.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the total size of the libraries"
            "library-name"
            "Deletes a library.",
        FunctionDump "function|dump" 2 [NOSCRIPT] NONE Scripting "7.0.0"
            {Read AnyNode Movable [] []} "O(N) where N is the total size of the libraries"
            ""
            "Returns all libraries in a form that FUNCTION RESTORE accepts, also that of Redis.",
        FunctionFlush "function|flush" -2 [WRITE NOSCRIPT] NONE Scripting "7.0.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the total size of the libraries"
            "[ASYNC|SYNC]"
            "Deletes all libraries.",
        FunctionHelp "function|help" 2 [LOADING] NONE Scripting "7.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        FunctionKill "function|kill" 2 [NOSCRIPT ALLOW_BUSY] NONE Scripting "7.0.0"
            {Admin OwnNode Movable [] []} "O(1)"
            ""
            "Stops the function that is running on any node, and undoes its changes.",
        FunctionList "function|list" -2 [NOSCRIPT] NONE Scripting "7.0.0"
            {Read AnyNode Movable [] [AnyOrder]} "O(N) where N is the total size of the libraries"
            "[LIBRARYNAME library-name-pattern] [WITHCODE]"
            "Returns the libraries and their functions.",
        FunctionLoad "function|load" -3 [WRITE DENYOOM NOSCRIPT] NONE Scripting "7.0.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the total size of the libraries"
            "[REPLACE] function-code"
            "Adds a library to every node; returns its name.",
        FunctionRestore "function|restore" -3 [WRITE DENYOOM NOSCRIPT] NONE Scripting "7.0.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the total size of the libraries"
            "serialized-value [FLUSH|APPEND|REPLACE]"
            "Adds the libraries that FUNCTION DUMP has returned.",
        FunctionStats "function|stats" 2 [NOSCRIPT ALLOW_BUSY] NONE Scripting "7.0.0"
            {Read AnyNode Movable [] [Varying]} "O(N) where N is the number of libraries"
            ""
            "Returns the function that is running, and the number of libraries and functions.",
    ] $($rest)* } };
}
