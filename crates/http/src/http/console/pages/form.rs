//! Forms. A field shows what the request sent for it, so a rejected form keeps its input.

use askama::Template;
use askama::filters::HtmlSafe;

use super::context::Context;
use super::text::{Url, visible};
use super::view::Span;

/// A longer value is not shown again in a rejected form, because escaping can multiply its size by five.
const REFILLED_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Field {
    /// An input type, `select` or `textarea`.
    kind: &'static str,
    name: &'static str,
    label: String,
    value: String,
    placeholder: &'static str,
    hint: Vec<Span>,
    is_required: bool,
    /// The value and the label of each choice.
    options: Vec<(String, String)>,
}

impl Field {
    pub(super) fn new(kind: &'static str, name: &'static str, label: &str) -> Field {
        Field { kind, name, label: visible(label), ..Field::default() }
    }

    pub(super) fn text(name: &'static str, label: &str) -> Field {
        Field::new("text", name, label)
    }

    /// The first choice is the default.
    pub(super) fn select(name: &'static str, label: &str, options: &[(&str, &str)]) -> Field {
        options
            .iter()
            .fold(Field::new("select", name, label), |field, (value, label)| field.option(value, label))
    }

    /// A choice among values that are their own labels.
    pub(super) fn choice(name: &'static str, label: &str, values: &[&str]) -> Field {
        values.iter().fold(Field::new("select", name, label), |field, value| field.option(value, value))
    }

    pub(super) fn option(mut self, value: &str, label: &str) -> Field {
        self.options.push((value.to_owned(), visible(label)));
        self
    }

    /// The value to show unless the request has one.
    pub(super) fn value(self, value: &str) -> Field {
        Field { value: value.to_owned(), ..self }
    }

    pub(super) fn placeholder(self, placeholder: &'static str) -> Field {
        Field { placeholder, ..self }
    }

    pub(super) fn hint(self, hint: &str) -> Field {
        Field { hint: Span::sentence(hint), ..self }
    }

    pub(super) fn required(self) -> Field {
        Field { is_required: true, ..self }
    }
}

#[derive(Template)]
#[template(path = "form.html")]
pub(super) struct Form<'a> {
    cx: &'a Context,
    action: Url,
    is_post: bool,
    class: &'static str,
    hidden: Vec<(&'static str, String)>,
    fields: Vec<Field>,
    submit: &'static str,
    submit_class: &'static str,
    preview: Option<&'static str>,
    cancel: Option<Url>,
}

impl HtmlSafe for Form<'_> {}

impl<'a> Form<'a> {
    /// A form that changes something. Foreign names belong in `action`, because browsers rewrite line breaks in fields.
    pub(super) fn post(cx: &'a Context, action: Url, submit: &'static str) -> Form<'a> {
        Form {
            cx,
            action,
            is_post: true,
            class: "stacked",
            hidden: vec![("csrf", cx.session.csrf_token.clone())],
            fields: Vec::new(),
            submit,
            submit_class: "primary",
            preview: None,
            cancel: None,
        }
    }

    /// A form that reloads the current page with its fields as the query.
    pub(super) fn filter(cx: &'a Context, submit: &'static str) -> Form<'a> {
        Form::get(cx, cx.url.path(), submit)
    }

    pub(super) fn get(cx: &'a Context, path: &'static str, submit: &'static str) -> Form<'a> {
        let form = Form::post(cx, Url::new(path), submit);
        Form { is_post: false, class: "toolbar", hidden: Vec::new(), submit_class: "", ..form }
    }

    /// The search box of a list. [`Context::matches`] applies it.
    pub(super) fn search(cx: &'a Context, placeholder: &'static str) -> Form<'a> {
        let form =
            Form::filter(cx, "Search").field(Field::new("search", "q", "Search").placeholder(placeholder));
        if cx.is_set("sort") { form.hidden("sort", cx.text("sort")) } else { form }
    }

    pub(super) fn field(mut self, mut field: Field) -> Form<'a> {
        // A link must not fill in a confirmation, or supply a value for a check box that the user has cleared.
        let is_refilled = field.kind != "password" && field.name != "confirm";
        if let Some(sent) =
            self.cx.fields.get(field.name).filter(|it| is_refilled && it.len() <= REFILLED_BYTES_MAX)
        {
            field.value = sent.to_owned();
        }
        self.action = self.action.without(field.name);
        self.fields.push(field);
        self
    }

    pub(super) fn hidden(mut self, name: &'static str, value: &str) -> Form<'a> {
        self.hidden.push((name, value.to_owned()));
        self
    }

    pub(super) fn dangerous(self) -> Form<'a> {
        Form { submit_class: "danger", ..self }
    }

    pub(super) fn secondary(self) -> Form<'a> {
        Form { submit_class: "", ..self }
    }

    /// Adds a button that also sends the field `preview`. It comes first, so the Enter key changes nothing.
    #[cfg(feature = "schema-registry")]
    pub(super) fn preview(self, label: &'static str) -> Form<'a> {
        Form { preview: Some(label), ..self }
    }

    pub(super) fn cancel(self, url: Url) -> Form<'a> {
        Form { cancel: Some(url), ..self }
    }
}
