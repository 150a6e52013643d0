//! Functions of libraries, which FCALL runs.
//!
//! All libraries share a virtual machine, which is not that of EVAL. A library is loaded once: its local variables keep
//! their values between calls, on each node for itself.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use mlua::{RegistryKey, Table, Value};

use super::commands::Stop;
use super::flow::{self, rule::Rule};
use super::library::{self, Libraries};
use super::machine::{Machine, Purpose};
use crate::machine::account;

/// A registered function.
#[derive(Debug)]
pub struct Function {
    /// Its name.
    pub name: String,
    /// What it does.
    pub description: Option<Vec<u8>>,
    /// Bits of its [flags](library::flag_names).
    pub flags: u8,
    pub(super) callback: RegistryKey,
    /// The line of the library at which its code begins; `None` if that is built in.
    line: Option<usize>,
}

/// A library that was loaded.
#[derive(Debug)]
pub struct Library {
    /// Its name.
    pub name: String,
    /// Its functions, in the order in which it registered them.
    pub functions: Vec<Function>,
    /// Its compiled code, unless that is too long to be examined.
    chunk: Option<RegistryKey>,
    /// By line: whether the functions that begin there use only their declared keys.
    confined_lines: OnceCell<BTreeMap<usize, bool>>,
}

/// The functions that the code of a library has registered, and that code in compiled form.
type Registered = (Vec<Function>, Option<RegistryKey>);

/// All libraries of a node.
#[derive(Default)]
pub struct Functions {
    machine: Option<Machine>,
    libraries: Libraries,
    /// By code: those of `libraries`, and others that were only checked.
    loaded: BTreeMap<Arc<[u8]>, Rc<Library>>,
    /// By name in lower case: the library of each function, and its position there.
    functions: BTreeMap<String, (Rc<Library>, usize)>,
}

impl Functions {
    /// The code of all libraries.
    pub fn libraries(&self) -> &Libraries {
        &self.libraries
    }

    /// All libraries, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Library, &[u8])> {
        let libraries = self.libraries.values();
        libraries.filter_map(|code| Some((&**self.loaded.get(code)?, &**code)))
    }

    /// The function with this name, in upper or lower case.
    pub fn get(&self, name: &[u8]) -> Option<&Function> {
        self.find(name).map(|(_, function)| function)
    }

    /// The code of the library that has the function with this name.
    pub fn code_of(&self, name: &[u8]) -> Option<&[u8]> {
        let (library, _) = self.find(name)?;
        self.libraries.get(&library.name).map(|code| &code[..])
    }

    fn find(&self, name: &[u8]) -> Option<(&Library, &Function)> {
        let name = str::from_utf8(name).ok()?.to_ascii_lowercase();
        let (library, at) = self.functions.get(&name)?;
        Some((library, library.functions.get(*at)?))
    }

    /// Whether the function with this name is proved to use only its declared keys. Its library is examined once.
    pub(super) fn is_confined(&self, name: &[u8], rule: Rule) -> bool {
        let (Some(machine), Some((library, function))) = (&self.machine, self.find(name)) else {
            return false;
        };
        let lines = library.confined_lines.get_or_init(|| {
            let chunk = library.chunk.as_ref();
            let chunk = chunk.and_then(|it| machine.lua.registry_value(it).ok());
            chunk.map_or_else(BTreeMap::new, |it| flow::confined_lines(&it, rule))
        });
        function.line.and_then(|it| lines.get(&it)) == Some(&true)
    }

    /// Number of functions, and the memory that they and their machine take, in bytes.
    pub fn usage(&self) -> (usize, usize) {
        let machine = self.machine.as_ref();
        let bytes = machine.map_or(0, |machine| machine.lua.used_memory());
        (self.functions.len(), bytes)
    }

    pub(super) fn machine(&self) -> Option<&Machine> {
        self.machine.as_ref()
    }

    /// Replaces all libraries. Those that stay the same keep their state.
    pub fn replace(&mut self, libraries: Libraries) {
        self.functions.clear();
        for (name, code) in &libraries {
            // A committed library cannot be refused.
            let library = match self.load_within(code, usize::MAX) {
                Ok(library) => library,
                Err(reason) => {
                    log::error!("the library of functions {name} cannot be loaded: {reason}");
                    continue;
                }
            };
            for (at, function) in library.functions.iter().enumerate() {
                let name = function.name.to_ascii_lowercase();
                self.functions.insert(name, (Rc::clone(&library), at));
            }
        }
        self.libraries = libraries;
        self.forget_unused();
    }

    /// Forgets libraries that were only checked.
    pub fn forget_unused(&mut self) {
        let libraries = &self.libraries;
        let is_used = |code: &Arc<[u8]>, library: &Rc<Library>| {
            let used = libraries.get(&library.name);
            used.is_some_and(|used| used == code)
        };
        self.loaded.retain(|code, library| is_used(code, library));
        if libraries.is_empty() {
            self.machine = None;
        }
    }

    /// Loads a library, unless it is known. Nothing calls its functions yet.
    fn load(&mut self, code: &Arc<[u8]>) -> Result<Rc<Library>, String> {
        self.load_within(code, account::spare_bytes())
    }

    fn load_within(&mut self, code: &Arc<[u8]>, spare_bytes: usize) -> Result<Rc<Library>, String> {
        if let Some(library) = self.loaded.get(code) {
            return Ok(Rc::clone(library));
        }
        let (name, text) = library::split(code)?;
        let (functions, chunk) = match library::is_table(code) {
            true => Registered::default(),
            false => self.register(text, spare_bytes)?,
        };
        let library = Rc::new(Library {
            name,
            functions,
            chunk: chunk.filter(|_| text.len() <= flow::SOURCE_BYTES_MAX),
            confined_lines: OnceCell::new(),
        });
        self.loaded.insert(Arc::clone(code), Rc::clone(&library));
        Ok(library)
    }

    /// Loads the code of a library, which must register a function.
    fn register(&mut self, text: &[u8], spare_bytes: usize) -> Result<Registered, String> {
        if self.machine.is_none() {
            let machine = Machine::new(Purpose::Functions);
            self.machine = Some(machine.map_err(|error| format!("ERR no functions: {error}"))?);
        }
        let machine = self.machine.as_ref().ok_or_else(String::new)?;
        let (functions, chunk) = machine.load(text, spare_bytes)?;
        match functions.is_empty() {
            true => Err("ERR No functions registered".to_owned()),
            false => Ok((functions, chunk)),
        }
    }

    /// Adds a library to `libraries`. Returns its name.
    ///
    /// # Errors
    /// It is invalid, or there is a library or function with the same name.
    pub fn add(
        &mut self,
        libraries: &mut Libraries,
        code: &[u8],
        replaces: bool,
    ) -> Result<String, String> {
        let (name, _) = library::split(code)?;
        if !replaces && libraries.contains_key(&name) {
            return Err(format!("ERR Library '{name}' already exists"));
        }
        if let Some(machine) = &self.machine {
            machine.admit_code(code.len())?;
        }
        let code: Arc<[u8]> = code.into();
        let library = self.load(&code)?;
        libraries.remove(&name);
        self.check_names(libraries, &library)?;
        libraries.insert(name.clone(), code);
        Ok(name)
    }

    /// Adds several libraries to `libraries`.
    ///
    /// # Errors
    /// There is a library or function with the same name.
    pub fn add_all(
        &mut self,
        libraries: &mut Libraries,
        new: Libraries,
        replaces: bool,
    ) -> Result<(), String> {
        if let Some(name) = new.keys().find(|name| libraries.contains_key(*name))
            && !replaces
        {
            return Err(format!("ERR Library {name} already exists"));
        }
        libraries.retain(|name, _| !new.contains_key(name));
        for code in new.values() {
            let library = self.load(code)?;
            self.check_names(libraries, &library)?;
        }
        libraries.extend(new);
        Ok(())
    }

    /// Checks that no other library has a function of `new`.
    fn check_names(&mut self, libraries: &Libraries, new: &Library) -> Result<(), String> {
        for code in libraries.values() {
            let Ok(other) = self.load(code) else { continue };
            let has = |function: &&Function| {
                let mut functions = other.functions.iter();
                functions.any(|known| known.name.eq_ignore_ascii_case(&function.name))
            };
            if let Some(function) = new.functions.iter().find(has) {
                return Err(format!("ERR Function {} already exists", function.name));
            }
        }
        Ok(())
    }
}

impl Machine {
    /// Runs the code of a library, which registers its functions.
    fn load(&self, text: &[u8], spare_bytes: usize) -> Result<Registered, String> {
        let loaded = self.call_compiler::<(Option<Table>, Value)>(text, spare_bytes);
        if self.present.budget.stop.get() == Some(Stop::TooLong) {
            return Err("ERR Error registering functions: ERR FUNCTION LOAD timeout".to_owned());
        }
        match loaded {
            Ok((Some(table), _)) => {
                let functions = table.sequence_values().map(|it| function(&it?));
                let functions: mlua::Result<Vec<Function>> = functions.collect();
                let registered = functions.and_then(|it| Ok((it, table.raw_get("chunk")?)));
                registered.map_err(|error| format!("ERR {error}"))
            }
            Ok((None, Value::String(reason))) => Err(format!("ERR {}", reason.to_string_lossy())),
            Ok((None, _)) => Err("ERR Error registering functions: unknown error".to_owned()),
            Err(error) => Err(format!("ERR Error registering functions: {error}")),
        }
    }
}

fn function(table: &Table) -> mlua::Result<Function> {
    let description: Option<mlua::LuaString> = table.raw_get("description")?;
    let info = table.raw_get::<mlua::Function>("callback")?.info();
    let is_in_library = info.source.as_deref() == Some("@user_function");
    Ok(Function {
        name: table.raw_get("name")?,
        description: description.map(|text| text.as_bytes().to_vec()),
        flags: table.raw_get("flags")?,
        callback: table.raw_get("callback")?,
        line: info.line_defined.filter(|_| is_in_library),
    })
}
