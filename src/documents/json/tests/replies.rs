//! Chosen commands with their replies, in each form of a document.

use super::{FORMS, Key};

/// Runs lines of the form `words => reply` on a document.
fn check(is_resp3: bool, document: &str, script: &str) {
    for sizes in FORMS {
        let mut key = Key {
            is_resp3,
            ..Key::new(sizes, document)
        };
        for line in script.trim().lines() {
            let (command, reply) = line.trim().split_once(" => ").unwrap();
            assert_eq!(
                key.run(&command.split(' ').collect::<Vec<_>>()),
                reply,
                "{command} with {sizes:?}"
            );
        }
    }
}

const BOAT: &str = r#"{"name":"Möwe","crew":[{"age":31,"name":"mate"},{"age":9.5},{"name":"cook"}],"log":[0,1,2,3,4],"up":true}"#;

#[test]
fn paths_select_members_elements_slices_and_descendants() {
    let script = r#"
        get name => "Möwe"
        get $..name => ["Möwe","mate","cook"]
        get ..age => 31
        get $['up',"name"] => [true,"Möwe"]
        get $.log[-1,0,5,-9] => [4,0,0]
        get $.log[1:-1] => [1,2,3]
        get $.log.[::2] => [0,2,4]
        get $.log[3:1] => []
        get $.crew[*].* => [31,"mate",9.5,"cook"]
        get $[0] => []
        get .sail => ERR Path does not exist
        get up .log[1] up => {"up":true,".log[1]":1}
        get up $.sail => {"up":[true],"$.sail":[]}
        get INDENT _ NEWLINE | SPACE ~ $.crew[1] => [|_{|__"age":~9.5|_}|]
    "#;
    check(false, BOAT, script);
}

#[test]
fn filters_compare_values_of_one_type_and_bind_and_before_or() {
    let script = r#"
        get $.crew[?(@.age>=9.5)].age => [31,9.5]
        get $.crew[?(@.age==31.0)].name => ["mate"]
        get $.crew[?(@.age!=31)].* => [9.5,"cook"]
        get $.crew[?@.age<"a"] => []
        get $.crew[?(@.age&&@.name)].age => [31]
        get $.crew[?(@==$.crew[2])].name => ["cook"]
        get $.log[?(@==0||@>1&&@>3)] => [0,4]
        get $.log[?((@==0||@>1)&&@>3)] => [4]
        get $[?(@[*]==3)][0] => [0]
        get $..[?(@=~"(?i)^m\\w+E$")] => ["Möwe","mate"]
        get $[?(@=~"(?P<id>[A-Z][^a][w][e])")] => ["Möwe"]
        get $[?(@=~"(")] => ERR Error occurred at position 7, expected a regular expression
    "#;
    check(false, BOAT, script);
}

#[test]
fn a_match_of_another_type_gives_nil_and_with_a_legacy_path_an_error() {
    let script = r#"
        type $.* => (string array array boolean)
        type $..age => (integer number)
        strlen $.* => (:5 nil nil nil)
        strlen up => WRONGTYPE wrong type of path value - expected string
        arrlen $.* => (nil :3 :5 nil)
        objlen => :4
        objkeys $.crew[0,1] => ((age name) (age))
        arrindex $.* 3 => (nil :-1 :3 nil)
        arrindex log 3.0 => :-1
        arrindex log 3 1 -2 => :-1
        arrindex crew {"name":"mate","age":31} => :0
        resp crew[1] => ({ age ,9.5)
        toggle $.* => (nil nil nil :0)
        toggle up => true
        toggle log => ERR Path does not exist or not a bool
        numincrby $.crew[*].* 1 => [32,null,10.5,null]
        strappend ..name "s" => :5
        arrappend * 5 => :6
        arrpop * 0 => 0
        del => :1
        strlen => nil
        strlen $ => ERR could not perform this operation on a key that doesn't exist
    "#;
    check(false, BOAT, script);
}

#[test]
fn resp3_has_typed_replies() {
    let script = r#"
        get FORMAT EXPAND $.crew[0] up => ((%(age :31 name mate)) (#true))
        get FORMAT EXPAND1 $.crew[0].* => ((:31 "mate"))
        type up => (boolean)
        nummultby ..age 2 => (:62 ,19)
        arrpop FORMAT EXPAND $.crew => (%(name cook))
    "#;
    check(true, BOAT, script);
}

#[test]
fn set_creates_only_the_last_member_of_a_static_path() {
    let script = r#"
        set $.b 1 XX => nil
        set $.b 1 NX => OK
        set $.b 2 NX => nil
        set $.c.d 1 => nil
        set $..c 1 => ERR wrong static path
        set $.a[1] 1 => ERR array index out of range
        set $.a[0] "x" => OK
        set $["q\"\\"] "\u0001\n\ud83d\ude00" => OK
        get => {"a":["x"],"b":1,"q\"\\":"\u0001\n😀"}
        merge $ {"z":{"y":null,"x":[null]},"a":null,"m":0} => OK
        get $.* => [1,"\u0001\n😀",{"x":[null]},0]
        del $..* => :4
        get => nil
        set $.a 1 => ERR new objects must be created at the root
        merge $ {"a":1,"b":2,"a":3} => OK
        get => {"a":3,"b":2}
        set $ {"a":{"a":1}} => OK
        merge $..a {"a":null} => OK
        get => {"a":{}}
    "#;
    check(false, r#"{"a":[7]}"#, script);
}

#[test]
fn nested_and_repeated_matches_are_changed_once_at_their_old_positions() {
    let script = r"
        arrinsert $..* 0 0 => (:3 nil :3 nil nil)
        get => [[0,1,[0,2,3]]]
        numincrby $[0][1,1] 5 => [6,6]
        arrtrim $..* 1 -1 => (:2 nil nil :2 nil nil nil)
        get => [[6,[2,3]]]
        clear $[0]..* => :2
        get => [[0,[]]]
    ";
    check(false, "[[1,[2,3]]]", script);
}

#[test]
fn a_command_that_fails_for_one_match_changes_none() {
    let script = r"
        numincrby $[0][*] 1 => ERR numeric overflow
        nummultby $[0][*] 1e300 => ERR result is not a number
        arrinsert $[*] 1 0 => ERR index out of bounds
        arrappend $ 1 [2, => ERR EOF while parsing a value at line 1 column 3
        arrpop $ x => ERR Couldn't parse as integer
        del $[0] $[1] => ERR wrong number of arguments
        set $ 1 NX XX => ERR syntax error
        set $ 1 FORMAT BSON => ERR FORMAT BSON is not supported
        del $[0 => ERR Error occurred at position 3, expected ']'
        del $[::0] => ERR Error occurred at position 4, expected a positive step
        del $.. => ERR Error occurred at position 3, expected a name, '*' or '['
        get => [[1,9223372036854775807],[]]
    ";
    check(false, "[[1,9223372036854775807],[]]", script);
}

#[test]
fn numbers_keep_their_type_and_only_fpha_rounds_them() {
    let script = r"
        get => [2,2.0,-0.0,1e21,5e-324,18446744073709551615,-9223372036854775808]
        numpowby $[0,1] 3 => [8,8.0]
        set $ [0.10000000149011612,0.333251953125] => OK
        get => [0.10000000149011612,0.333251953125]
        set $ [0.123456789,3] FPHA FP32 => OK
        get => [0.12345679,3.0]
        set $ [0.123456789,3,null,3] FPHA bf16 => OK
        get => [0.1235,3.0,null,3]
        set $ [0.1,1] FPHA FP16 => OK
        get $[0] => [0.0999755859375]
        nummultby $[*] 70000 => [7000.0,70000.0]
        set $ [70000] FPHA FP16 => ERR value out of range for F16 at line 1 column 6
    ";
    check(
        false,
        "[2,2.00,-0,1E21,5e-324,18446744073709551615,-9223372036854775808]",
        script,
    );
}
