//! The library `bit` (LuaBitOp): operations on numbers of 32 bits.

use mlua::{Lua, Table, Variadic};

type One = fn(i32) -> i32;
type Two = fn(i32, i32) -> i32;
type Shift = fn(i32, u32) -> i32;

/// Added to a number, this moves its integer part to the lowest bits: 2^52 + 2^51.
const BIAS: f64 = 6_755_399_441_055_744.0;

/// A number modulo 2^32 if it is within ±2^51. Beyond that, hashes depend on getting the same other bits as in Redis.
fn bits(number: f64) -> i32 {
    (number + BIAS).to_bits() as i32
}

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let one: [(&str, One); 3] = [
        ("tobit", |it| it),
        ("bnot", |it| !it),
        ("bswap", i32::swap_bytes),
    ];
    for (name, function) in one {
        let function = move |_: &Lua, number: f64| Ok(function(bits(number)));
        library.set(name, lua.create_function(function)?)?;
    }
    let all: [(&str, Two); 3] = [
        ("band", |a, b| a & b),
        ("bor", |a, b| a | b),
        ("bxor", |a, b| a ^ b),
    ];
    for (name, function) in all {
        let function = move |_: &Lua, (first, others): (f64, Variadic<f64>)| {
            let others = others.iter().map(|&number| bits(number));
            Ok(others.fold(bits(first), function))
        };
        library.set(name, lua.create_function(function)?)?;
    }
    let shifts: [(&str, Shift); 5] = [
        ("lshift", |it, by| it << by),
        ("rshift", |it, by| (it.cast_unsigned() >> by).cast_signed()),
        ("arshift", |it, by| it >> by),
        ("rol", i32::rotate_left),
        ("ror", i32::rotate_right),
    ];
    for (name, function) in shifts {
        let function = move |_: &Lua, (number, by): (f64, f64)| {
            let by = bits(by).cast_unsigned() % 32;
            Ok(function(bits(number), by))
        };
        library.set(name, lua.create_function(function)?)?;
    }
    let to_hex = |_: &Lua, (number, digits): (f64, Option<f64>)| {
        let digits = digits.map_or(8, bits).clamp(-8, 8);
        let text = format!("{:08x}", bits(number));
        let text = &text[8 - digits.unsigned_abs() as usize..];
        match digits < 0 {
            true => Ok(text.to_uppercase()),
            false => Ok(text.to_owned()),
        }
    };
    library.set("tohex", lua.create_function(to_hex)?)?;
    Ok(library)
}
