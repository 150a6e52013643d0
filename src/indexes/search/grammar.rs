//! The structure of a query, from loose to tight:
//!
//! ```text
//! dialect 2    a | b      a b      -a  ~a       @f:a
//! dialect 1    -a  ~a     a (b)    @f:a         a | b      a b, if both are plain words
//! ```
//!
//! A stop word vanishes, and so does a node that has nothing else. That is `None` here.

use super::clauses::Parser;
use super::error::{Error, Result, at_most, shown};
use super::lexer::{COMPARISONS, Class, Token, Tokens};
use super::limits::DEPTH_MAX;
use super::options::Options;
use super::query::{Closeness, Kind, Node, Probe, Query};
use super::schema::Mask;
use super::terms::Splitting;
use super::words::{keyword, number};

/// Where a node stands.
#[derive(Clone, Copy)]
struct Place {
    fields: Mask,
    depth: usize,
}

impl Place {
    fn inner(self, fields: Mask) -> Result<Place> {
        let depth = at_most("The nesting of a query", self.depth + 1, DEPTH_MAX)?;
        Ok(Place {
            fields: self.fields & fields,
            depth,
        })
    }
}

/// Parses a query, and adds the filters of the options.
pub(super) fn parse<'a>(text: &'a [u8], options: &Options<'a>) -> Result<Query> {
    let is_legacy = options.dialect == 1;
    let mut parser = Parser {
        tokens: Tokens::of(text, is_legacy)?,
        options,
        is_legacy,
        bytes: 0,
        added_terms: 0,
        split_words: 0,
    };
    let root = match parser.tokens.peek(0).class {
        Class::End => None,
        _ => parser.expression(Place {
            fields: options.fields,
            depth: 0,
        })?,
    };
    let mut nearest = parser
        .tokens
        .has("=>")
        .then(|| parser.nearest())
        .transpose()?;
    if let Some((_, probe)) = &mut nearest {
        parser.attributes(&mut |name, value| set_of_probe(probe, name, value))?;
    }
    parser.tokens.of_class(Class::End)?;
    let root = match root {
        None
        | Some(Node {
            kind: Kind::All, ..
        }) if nearest.is_some() => Node {
            kind: Kind::All,
            weight: 0.0,
        },
        root => root.unwrap_or_else(Node::nothing),
    };
    let all = [root]
        .into_iter()
        .chain(options.filters.iter().cloned())
        .collect();
    let root =
        Node::joined(all, |all| Kind::And(all, Closeness::default())).unwrap_or_else(Node::nothing);
    let query = Query { root, nearest };
    options.require_all(&query).and(Ok(query))
}

fn set_of_probe(probe: &mut Probe, name: &[u8], value: &[u8]) -> Result<()> {
    match keyword(name) == "YIELD_DISTANCE_AS" {
        true => probe.name = Some(value.to_vec()),
        false => probe.hints.set(name, value)?,
    }
    Ok(())
}

/// The error of an attribute's value.
fn invalid(name: &[u8], value: &[u8]) -> Error {
    let (name, value) = (shown(name), shown(value));
    Error::syntax(format_args!("Invalid value ({value}) for `{name}`"))
}

fn set(node: &mut Node, name: &[u8], value: &[u8]) -> Result<()> {
    let invalid = || invalid(name, value);
    let truth = || match keyword(value).as_str() {
        "TRUE" | "1" => Ok(true),
        "FALSE" | "0" => Ok(false),
        _ => Err(invalid()),
    };
    let (attribute, mut of_single) = (keyword(name), Closeness::default());
    let closeness = match &mut node.kind {
        Kind::Similar(probe) if attribute != "WEIGHT" => return set_of_probe(probe, name, value),
        Kind::And(_, closeness) => closeness,
        _ => &mut of_single,
    };
    match attribute.as_str() {
        "WEIGHT" => {
            node.weight = number(value)
                .filter(|it| (0.0..f64::INFINITY).contains(it))
                .ok_or_else(invalid)?;
        }
        "SLOP" => {
            closeness.slop = number::<i32>(value)
                .filter(|&it| it >= -1)
                .ok_or_else(invalid)?
                .try_into()
                .ok();
        }
        "INORDER" => closeness.is_ordered = truth()?,
        "PHONETIC" if truth()? => return Err(Error::unsupported("$phonetic")),
        "PHONETIC" => {}
        _ => {
            return Err(Error::new(
                "OPTION_INVALID",
                format_args!("Invalid attribute {}", shown(name)),
            ));
        }
    }
    Ok(())
}

fn is_plain(token: Token<'_>) -> bool {
    matches!(token.class, Class::Word | Class::Number) && token.is_value()
}

/// In dialect 2, such a token also belongs to the field or the sign of the text before it.
fn is_attached(token: Token<'_>) -> bool {
    matches!(token.class, Class::Number | Class::Parameter)
        || token.stars != [false; 2]
        || token.is("%")
}

/// Receives the name and the value of an attribute.
type OnAttribute<'f> = &'f mut dyn FnMut(&[u8], &[u8]) -> Result<()>;

impl Parser<'_, '_> {
    fn expression(&mut self, place: Place) -> Result<Option<Node>> {
        match self.is_legacy {
            true => self.intersection(place, Self::legacy_union, |_, _| true),
            false => self.union(place, |this, place| {
                this.intersection(place, Self::unary, |_, _| true)
            }),
        }
    }

    fn legacy_union(&mut self, place: Place) -> Result<Option<Node>> {
        self.union(place, Self::unary)
    }

    fn union(
        &mut self,
        place: Place,
        operand: fn(&mut Self, Place) -> Result<Option<Node>>,
    ) -> Result<Option<Node>> {
        let mut all = Vec::from_iter(operand(self, place)?);
        while self.tokens.has("|") {
            all.extend(operand(self, place)?);
        }
        Ok(Node::joined(all, Kind::Or))
    }

    /// An operand, and further ones while their first tokens pass a test.
    fn intersection(
        &mut self,
        place: Place,
        operand: fn(&mut Self, Place) -> Result<Option<Node>>,
        continues: fn(&Self, Token<'_>) -> bool,
    ) -> Result<Option<Node>> {
        let mut all = Vec::from_iter(operand(self, place)?);
        while let token = self.tokens.peek(0)
            && token.class != Class::End
            && !["|", ")", "=>"].iter().any(|it| token.is(it))
            && continues(self, token)
        {
            all.extend(operand(self, place)?);
        }
        Ok(Node::joined(all, |all| {
            Kind::And(all, self.options.closeness)
        }))
    }

    /// What a field or a sign applies to in dialect 2.
    fn operand(&mut self, place: Place) -> Result<Option<Node>> {
        match self.tokens.peek(0).class {
            Class::Field => self.unary(place),
            _ => self.intersection(place, Self::unary, |this, it| {
                is_attached(it) && !this.is_at_words()
            }),
        }
    }

    /// Whether the next token has the attribute `$words`.
    fn is_at_words(&self) -> bool {
        let rest = (2..).map(|at| self.tokens.peek(at));
        let mut attributes = rest.take_while(|it| it.class != Class::End && !it.is("}"));
        self.tokens.peek(1).is("=>")
            && attributes.any(|it| it.class == Class::Parameter && keyword(it.text) == "WORDS")
    }

    fn unary(&mut self, place: Place) -> Result<Option<Node>> {
        let is_negated = self.tokens.has("-");
        if !is_negated && !self.tokens.has("~") {
            let token = self.tokens.peek(0);
            if token.class == Class::Parameter && token.is_value() && self.tokens.peek(1).is("=>") {
                return self.parameter(place.fields);
            }
            let mut node = self.primary(place)?;
            self.attributes(&mut |name, value| {
                set(node.as_mut().unwrap_or(&mut Node::nothing()), name, value)
            })?;
            return Ok(node);
        }
        let place = place.inner(Mask::MAX)?;
        let child = match (self.is_legacy, is_negated) {
            (true, true) => self.intersection(place, Self::legacy_union, |_, it| {
                !it.is("-") && !it.is("~") && it.class != Class::Quoted
            }),
            (true, false) => self.intersection(place, Self::legacy_union, |_, it| !it.is("~")),
            (false, _) => self.operand(place),
        };
        let wrap = if is_negated {
            Kind::Not
        } else {
            Kind::Optional
        };
        Ok(child?.map(|it| wrap(Box::new(it)).into()))
    }

    /// A parameter in some text fields, with its attributes. `$words` among them splits it.
    fn parameter(&mut self, fields: Mask) -> Result<Option<Node>> {
        let (token, mut splitting, mut others) = (self.tokens.take(), None, Vec::new());
        self.attributes(&mut |name, value| {
            match keyword(name) == "WORDS" {
                true => {
                    splitting = Some(Splitting::named(value).ok_or_else(|| invalid(name, value))?);
                }
                false => others.push((name.to_vec(), value.to_vec())),
            }
            Ok(())
        })?;
        let mut node = match splitting {
            Some(splitting) => Some(self.split(token, fields, splitting)?),
            None => self.word(token, fields)?,
        };
        for (name, value) in others {
            set(node.as_mut().unwrap_or(&mut Node::nothing()), &name, &value)?;
        }
        Ok(node)
    }

    fn primary(&mut self, place: Place) -> Result<Option<Node>> {
        let token = self.tokens.peek(0);
        if self.tokens.has("(") {
            let inner = self.expression(place.inner(Mask::MAX)?)?;
            self.tokens.expect(")").and(Ok(inner))
        } else if self.tokens.has("*") {
            Ok(Some(Kind::All.into()))
        } else if token.class == Class::Field {
            self.field(place)
        } else if self.tokens.peek(1).is("(") && self.tokens.has_keyword("ismissing") {
            self.missing().map(Some)
        } else if self.is_legacy && is_plain(token) {
            self.intersection(
                place,
                |this, place| this.text(place.fields),
                |_, it| is_plain(it),
            )
        } else {
            self.text(place.fields)
        }
    }

    fn field(&mut self, place: Place) -> Result<Option<Node>> {
        let mut names = vec![self.tokens.take()];
        if let Some(sign) = COMPARISONS.iter().find(|it| self.tokens.has(it)) {
            return self.comparison(names[0], sign).map(Some);
        }
        while self.tokens.has("|") {
            names.push(self.tokens.of_class(Class::Word)?);
        }
        self.tokens.expect(":")?;
        match names[..] {
            [name] if self.tokens.has("{") => return self.tags(name).map(Some),
            [name] if self.tokens.has("[") => return self.range(name).map(Some),
            _ => {}
        }
        let definition = self.options.definition;
        let mut fields = 0;
        for name in names {
            fields |= self
                .indexed(name, "TEXT")?
                .map_or(0, |at| definition.fields[at].mask());
        }
        let place = place.inner(fields)?;
        if self.is_legacy {
            self.legacy_union(place)
        } else {
            self.operand(place)
        }
    }

    /// Any number of `=>{$name: value; …}`.
    fn attributes(&mut self, on_attribute: OnAttribute<'_>) -> Result<()> {
        while self.tokens.peek(1).is("{") && self.tokens.has("=>") && self.tokens.has("{") {
            while !self.tokens.has("}") {
                let name = self.tokens.of_class(Class::Parameter)?;
                self.tokens.expect(":")?;
                on_attribute(name.text, &self.value()?)?;
                self.tokens.has(";");
            }
        }
        Ok(())
    }
}
