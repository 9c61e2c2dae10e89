//! The syntax of `sasl.jaas.config` and of JAAS files.
//!
//! An error has a line number and never quotes the text: after a misplaced quote, any token may be part of a password.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use crate::security::sasl::mechanism::JaasOptions;

const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {why}")]
pub(crate) struct SyntaxError {
    line: usize,
    why: &'static str,
}

/// `<class> <control flag> <key>=<value>...;`
pub(crate) struct ModuleEntry {
    pub(crate) class: String,
    pub(crate) options: JaasOptions,
    pub(crate) line: usize,
}

/// Parses the value of `sasl.jaas.config`.
pub(crate) fn parse_property(text: &str) -> Result<Vec<ModuleEntry>, SyntaxError> {
    let mut lexer = Lexer::new(text, &[';', '=']);
    let mut modules = Vec::new();
    while let Some(token) = lexer.next()? {
        modules.push(lexer.module(token)?);
    }
    Ok(modules)
}

/// Parses a JAAS file into its sections.
pub(crate) fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<ModuleEntry>>, SyntaxError> {
    let mut lexer = Lexer::new(text, &[';', '=', '{', '}']);
    let mut sections = BTreeMap::new();
    while let Some(token) = lexer.next()? {
        let name = match token {
            Token::Text(name) => name,
            Token::Symbol(';') => continue,
            Token::Symbol(_) => return Err(lexer.error("expected a section name such as KafkaServer")),
        };
        if sections.contains_key(&name) {
            return Err(lexer.error("the file already has a section with this name"));
        }
        if !matches!(lexer.next()?, Some(Token::Symbol('{'))) {
            return Err(lexer.error("expected { after the section name (comments start with // or /*)"));
        }
        let mut modules = Vec::new();
        loop {
            match lexer.next()? {
                Some(Token::Symbol('}')) => break,
                Some(token) => modules.push(lexer.module(token)?),
                None => return Err(lexer.error("the section is not closed with }")),
            }
        }
        sections.insert(name, modules);
    }
    Ok(sections)
}

/// Replaces each `${name}` with a system property, as Java does in JAAS files. `None` if a property is not set.
pub(crate) fn expand<'a>(text: &str, property: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
    let (mut expanded, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        // Java leaves `${{name}}` and an unclosed `${` as they are.
        let closing = if after.starts_with('{') { "}}" } else { "}" };
        let Some((name, tail)) = after.split_once(closing) else { break };
        expanded.push_str(before);
        expanded.push_str(match name {
            _ if name.starts_with('{') => &rest[before.len()..rest.len() - tail.len()],
            "/" => "/",
            _ => property(name)?,
        });
        rest = tail;
    }
    Some(expanded + rest)
}

enum Token {
    /// A word or a quoted string.
    Text(String),
    Symbol(char),
}

struct Lexer<'a> {
    chars: Peekable<Chars<'a>>,
    symbols: &'static [char],
    line: usize,
}

impl<'a> Lexer<'a> {
    fn new(text: &'a str, symbols: &'static [char]) -> Lexer<'a> {
        Lexer { chars: text.chars().peekable(), symbols, line: 1 }
    }

    fn error(&self, why: &'static str) -> SyntaxError {
        SyntaxError { line: self.line, why }
    }

    /// Reads the login module that starts with `first`.
    fn module(&mut self, first: Token) -> Result<ModuleEntry, SyntaxError> {
        let line = self.line;
        let Token::Text(class) = first else {
            return Err(self.error("Login module not specified in JAAS config"));
        };
        match self.next()? {
            Some(Token::Text(flag))
                if CONTROL_FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) => {}
            _ => {
                return Err(self.error(
                    "Invalid login module control flag in JAAS config: expected required, requisite, sufficient or optional",
                ));
            }
        }
        let mut options = JaasOptions::new();
        loop {
            let key = match self.next()? {
                Some(Token::Symbol(';')) => return Ok(ModuleEntry { class, options, line }),
                Some(Token::Text(key)) => key,
                Some(Token::Symbol('=')) => {
                    return Err(self.error("unexpected = in JAAS config: quote a value that contains it"));
                }
                _ => return Err(self.error("JAAS config entry not terminated by semi-colon")),
            };
            let missing = self.error("Value not specified for a key in JAAS config");
            let (Some(Token::Symbol('=')), Some(Token::Text(value))) = (self.next()?, self.next()?) else {
                return Err(missing);
            };
            options.insert(key, value);
        }
    }

    fn advance(&mut self) -> Option<char> {
        let c = self.chars.next()?;
        if c == '\n' || (c == '\r' && self.chars.peek() != Some(&'\n')) {
            self.line += 1;
        }
        Some(c)
    }

    fn next(&mut self) -> Result<Option<Token>, SyntaxError> {
        while let Some(c) = self.advance() {
            match c {
                '\0'..=' ' => {}
                '/' => self.skip_comment()?,
                '"' | '\'' => return self.string(c).map(Some),
                _ if self.symbols.contains(&c) => return Ok(Some(Token::Symbol(c))),
                _ => return self.word(c).map(Some),
            }
        }
        Ok(None)
    }

    /// As in Java, a single slash also starts a line comment.
    fn skip_comment(&mut self) -> Result<(), SyntaxError> {
        if self.chars.next_if_eq(&'*').is_none() {
            while self.chars.next_if(|c| !matches!(c, '\n' | '\r')).is_some() {}
            return Ok(());
        }
        let unclosed = self.error("the comment is not closed with */");
        while self.advance().ok_or(unclosed)? != '*' || self.chars.next_if_eq(&'/').is_none() {}
        Ok(())
    }

    fn word(&mut self, first: char) -> Result<Token, SyntaxError> {
        let symbols = self.symbols;
        let mut word = String::from(first);
        while let Some(c) =
            self.chars.next_if(|c| !matches!(c, '\0'..=' ' | '"' | '\'' | '/') && !symbols.contains(c))
        {
            word.push(c);
        }
        // Java would read the rest as a comment, and so accept the start of a password as the password.
        let mut ahead = self.chars.clone();
        if ahead.next() == Some('/') && !matches!(ahead.next(), Some('/' | '*')) {
            return Err(self.error("unexpected / in JAAS config: quote a value that contains it"));
        }
        Ok(Token::Text(word))
    }

    fn string(&mut self, quote: char) -> Result<Token, SyntaxError> {
        let unclosed = self.error("the quoted string is not closed on its line");
        let mut text = String::new();
        loop {
            match self.advance().ok_or(unclosed)? {
                '\n' | '\r' => return Err(unclosed),
                '\\' => text.push(self.escape().ok_or(unclosed)?),
                c if c == quote => return Ok(Token::Text(text)),
                c => text.push(c),
            }
        }
    }

    /// The escapes of Java's `StreamTokenizer`, which has octal but no Unicode escapes.
    fn escape(&mut self) -> Option<char> {
        Some(match self.advance()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let mut code = first.to_digit(8)?;
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    let Some(digit) = self.chars.next_if(|c| c.is_digit(8)) else { break };
                    code = code * 8 + digit.to_digit(8)?;
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value_of(option: &str) -> String {
        let mut modules = parse_property(&format!("a.Module required key={option};")).expect(option);
        modules[0].options.remove("key").expect(option)
    }

    #[test]
    fn values_are_read_as_java_reads_them() {
        for (written, value) in [
            ("word-1.x_$*{}", "word-1.x_$*{}"),
            ("12345", "12345"),
            (r#""""#, ""),
            (r#" "a b;c=d//e/*f'" "#, "a b;c=d//e/*f'"),
            (r#"'a"b'"#, "a\"b"),
            (r#""\"\\\n\t\q\u0041""#, "\"\\\n\tqu0041"),
            (r#""\101\1011\477\7""#, "AA1'7\x07"),
            ("/* one\n ** two **/ käse // three\n", "käse"),
            ("first key=last", "last"),
            (r#""${not.expanded}""#, "${not.expanded}"),
        ] {
            assert_eq!(value_of(written), value);
        }
    }

    #[test]
    fn a_file_has_sections_with_several_modules() {
        let text = "// x\r\nKafkaServer{\r\n a.A REQUIRED k=v;\r\n b.B optional\r\n \"user_a b\"=\"c\";\r\n};\r\n\"x.y\" { };";
        let sections = parse_file(text).expect("valid");
        let modules: Vec<_> = sections["KafkaServer"].iter().map(|m| (m.class.as_str(), m.line)).collect();
        assert_eq!(modules, [("a.A", 3), ("b.B", 4)]);
        assert_eq!(sections["KafkaServer"][1].options["user_a b"], "c");
        assert!(sections["x.y"].is_empty());
    }

    #[test]
    fn errors_name_the_line_and_the_cause_but_no_text() {
        for (text, expected) in [
            ("S {\n a.A required k=hunter2\n};", "line 3: JAAS config entry not terminated"),
            ("S {\n a.A required k=\"hunter2;\n};", "line 2: the quoted string is not closed"),
            ("S {\n a.A required k=a hunter2;\n};", "line 2: Value not specified"),
            ("S {\n a.A hunter2;\n};", "line 2: Invalid login module control flag"),
            ("S {\r a.A required k=hunter2/x\r;};", "line 2: unexpected /"),
            ("S { a.A required k=hunter2==; };", "line 1: unexpected ="),
            ("S { a.A required k=hunter2;", "line 1: the section is not closed"),
            ("S { };\n/* hunter2\n", "line 2: the comment is not closed"),
            ("S { };\nS { };", "line 2: the file already has"),
            ("# hunter2\nS { };", "line 1: expected {"),
        ] {
            let error = parse_file(text).err().expect(text).to_string();
            assert!(error.starts_with(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[test]
    fn properties_are_expanded_once() {
        let expanded = |text| expand(text, |name| (name == "a").then_some("${a}1"));
        assert_eq!(expanded("x${a}${/}${{b}}${a}${c").as_deref(), Some("x${a}1/${{b}}${a}1${c"));
        assert_eq!(expanded("${b}"), None);
    }
}
