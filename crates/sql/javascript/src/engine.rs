//! One instance of the JavaScript engine QuickJS, with one compiled SQL function of `LANGUAGE javascript`. Its result
//! must depend only on its arguments, because every server of a cluster computes the same views. The `Meter` records
//! whether a call has reached a limit of time, memory or stack.
//!
//! All objects that outlive a call are frozen, and all code of the function is inside one JavaScript function. So each call
//! runs that code from its first line, with new variables, and finds nothing that an earlier call has written.

use std::rc::Rc;

use rquickjs::context::{EvalOptions, intrinsic};
use rquickjs::function::Args;
use rquickjs::{Array, Context, Ctx, Function, Object, Persistent, Runtime, Value};

use crate::limits::{FILE_NAME, Meter, MeteredAllocator, STACK_BYTES_MAX, trace_error};
use crate::{CallError, Limit, Output, ScriptDefinition, ValueKind, collation, math};

/// An engine that holds more after a call is not kept.
const KEPT_BYTES_MAX: usize = 8 << 20;
/// How much of a line of code an error shows. A bundle can be one long line.
const SHOWN_LINE_BYTES_MAX: usize = 100;
const MESSAGE_BYTES_MAX: usize = 500;

/// `WeakRef` would show when garbage is collected, and `Performance` is a clock. The syntax `async` needs `Promise`.
type Intrinsics = (
    intrinsic::Date,
    intrinsic::Eval,
    intrinsic::RegExpCompiler,
    intrinsic::RegExp,
    intrinsic::Json,
    intrinsic::Proxy,
    intrinsic::MapSet,
    intrinsic::TypedArrays,
    intrinsic::Promise,
);

pub(crate) struct Engine {
    /// Takes the texts of the arguments. Returns a text, null, or an array with the message and the line of an exception.
    /// It must be dropped before the context.
    entry: Persistent<Function<'static>>,
    context: Context,
    meter: Rc<Meter>,
    body: String,
}

// SAFETY: All clones of its reference counts are inside the engine and its runtime, so they move together. QuickJS has no
// state of its own in a thread, except the top of the stack, which each call sets again.
#[expect(unsafe_code, reason = "rquickjs allows this only with a lock for each use of a runtime")]
unsafe impl Send for Engine {}

impl Engine {
    pub fn start(definition: &ScriptDefinition) -> Result<Self, CallError> {
        let meter = Rc::new(Meter::default());
        let no_memory = |_| CallError::Limit(Limit::Memory);
        let runtime = Runtime::new_with_alloc(MeteredAllocator(Rc::clone(&meter))).map_err(no_memory)?;
        let checked = Rc::clone(&meter);
        runtime.set_interrupt_handler(Some(Box::new(move || checked.must_stop())));
        let observed = Rc::clone(&meter);
        runtime.set_promise_hook(Some(Box::new(move |_, _, _, _| observed.has_promise.set(true))));
        runtime.set_max_stack_size(STACK_BYTES_MAX);

        let context = Context::custom::<Intrinsics>(&runtime).map_err(no_memory)?;
        let entry = context.with(|context| {
            let entry = compile(&context, definition, &meter)?;
            Ok(Persistent::save(&context, entry))
        });
        let entry = unless_limited(&meter, entry)?;
        Ok(Self { entry, context, meter, body: definition.body.clone() })
    }

    pub fn call(&self, arguments: &[Option<&str>], is_canceled: fn() -> bool) -> Result<Option<String>, CallError> {
        let outcome = self.context.with(|context| {
            self.meter.begin_call(&context, is_canceled);
            self.run(&context, arguments).unwrap_or_else(|error| Err(thrown(&context, &error, &self.meter, &self.body)))
        });

        // A promise can hide an overflow of the stack, so nothing that has happened after its creation may count.
        let asynchronous = || Err(CallError::Exception("asynchronous code is not supported".to_owned()));
        unless_limited(&self.meter, if self.meter.has_promise.get() { asynchronous() } else { outcome })
    }

    pub fn heap_bytes(&self) -> usize {
        self.meter.heap_bytes.get()
    }

    /// Whether the next call would find the engine as the first one did.
    pub fn is_reusable(&self) -> bool {
        self.meter.reached.get().is_none()
            && self.meter.heap_bytes.get() <= KEPT_BYTES_MAX
            && !self.meter.has_promise.get()
    }

    fn run(&self, context: &Ctx<'_>, texts: &[Option<&str>]) -> rquickjs::Result<Result<Option<String>, CallError>> {
        let mut arguments = Args::new(context.clone(), texts.len());
        for text in texts {
            arguments.push_arg(*text)?;
        }

        let result: Value<'_> = self.entry.clone().restore(context)?.call_arg(arguments)?;
        let Some(exception) = result.as_array() else { return result.get().map(Ok) };
        let line = exception.get::<Option<usize>>(1)?;
        Ok(Err(exception_at(&exception.get::<String>(0)?, line.or(self.meter.thrown_at.get()), &self.body)))
    }
}

/// Prepares the built-in objects, and returns [`Engine::entry`].
fn compile<'js>(
    context: &Ctx<'js>,
    definition: &ScriptDefinition,
    meter: &Rc<Meter>,
) -> Result<Function<'js>, CallError> {
    let body = &definition.body;
    let failed = |error: rquickjs::Error| thrown(context, &error, meter, body);
    let wrap = prepare(context, meter, definition.ignores_locales).map_err(failed)?;

    // The body begins in line 1, so that errors have its line numbers.
    let source = format!("function ({}) {{{body}\n}}", parameter_list(definition)?);
    let function: Value<'js> = evaluate(context, &format!("({source})"), FILE_NAME).map_err(failed)?;
    let kinds = definition.parameters.iter().map(|(_, kind)| kind_name(kind)).collect::<Vec<_>>();
    let output = describe_output(context, &definition.output).map_err(failed)?;
    let entry = wrap.call((function, source.as_str(), kinds, output)).map_err(failed)?;

    // The probe makes each `**` invalid as an operator. If it does not compile, the code uses that operator.
    let probe = math::with_invalid_powers(&source);
    if probe != source && evaluate(context, &format!("({probe})"), FILE_NAME).is_err() {
        context.catch();
        let message = "the result of the operator ** depends on the machine, so use Math.pow";
        return Err(exception_at(message, meter.thrown_at.get(), body));
    }
    Ok(entry)
}

/// Runs `values.js` and `built_ins.js`. Returns the function that makes an entry.
fn prepare<'js>(context: &Ctx<'js>, meter: &Rc<Meter>, ignores_locales: bool) -> rquickjs::Result<Function<'js>> {
    let meter = Rc::clone(meter);
    let trace = move |error: Value<'js>, frames: Value<'js>| trace_error(&meter, &error, &frames);
    let trace = Function::new(context.clone(), trace)?;

    let values: Function<'js> = evaluate(context, include_str!("values.js"), "values.js")?.get()?;
    let wrap = values.call(())?;
    let built_ins: Function<'js> = evaluate(context, include_str!("built_ins.js"), "built_ins.js")?.get()?;
    let compare = (!ignores_locales).then(|| collation::compare_function(context)).transpose()?;
    built_ins.call::<_, ()>((math::portable_functions(context)?, compare, trace))?;
    Ok(wrap)
}

/// Evaluates in strict mode, in which writing to a frozen object is an error.
fn evaluate<'js>(context: &Ctx<'js>, source: &str, file: &str) -> rquickjs::Result<Value<'js>> {
    let mut options = EvalOptions::default();
    options.strict = true;
    options.filename = Some(file.to_owned());
    context.eval_with_options(source, options)
}

/// Each argument is passed twice, by number and by name: `$1, $2, name, $unnamed2`.
fn parameter_list(definition: &ScriptDefinition) -> Result<String, CallError> {
    let mut names = Vec::from_iter((1..=definition.parameters.len()).map(|number| format!("${number}")));
    for (number, (name, _)) in (1..).zip(&definition.parameters) {
        let name = name.clone().unwrap_or_else(|| format!("$unnamed{number}"));
        if !name.chars().all(|character| character.is_alphanumeric() || matches!(character, '_' | '$')) {
            return Err(CallError::Exception(format!("\"{name}\" is not a valid name of a parameter")));
        }
        names.push(name);
    }
    Ok(names.join(", "))
}

/// The argument `output` of the function in `values.js`.
fn describe_output<'js>(context: &Ctx<'js>, output: &Output) -> rquickjs::Result<Object<'js>> {
    let described = Object::new(context.clone())?;
    match output {
        Output::Value(kind) => described.set("value", kind_name(kind))?,
        Output::Set(kind) => described.set("set", kind_name(kind))?,
        Output::Table(columns) => {
            let list = Array::new(context.clone())?;
            for (at, (name, kind)) in columns.iter().enumerate() {
                list.set(at, vec![name.clone(), kind_name(kind)])?;
            }
            described.set("table", list)?;
        }
    }
    Ok(described)
}

/// The name of its conversions in `values.js`.
fn kind_name(kind: &ValueKind) -> String {
    let name = match kind {
        ValueKind::Array(element) => return format!("{}[]", kind_name(element)),
        ValueKind::Boolean => "boolean",
        ValueKind::Integer => "integer",
        ValueKind::BigInt => "bigint",
        ValueKind::Float => "float",
        ValueKind::Numeric => "numeric",
        ValueKind::Date => "date",
        ValueKind::Timestamp => "timestamp",
        ValueKind::TimestampTz => "timestamptz",
        ValueKind::Json => "json",
        ValueKind::Bytes => "bytea",
        ValueKind::Text => "text",
    };
    name.to_owned()
}

fn unless_limited<T>(meter: &Meter, outcome: Result<T, CallError>) -> Result<T, CallError> {
    meter.reached.get().map_or(outcome, |limit| Err(CallError::Limit(limit)))
}

/// Takes an exception that `values.js` has not caught, such as a syntax error.
fn thrown(context: &Ctx<'_>, error: &rquickjs::Error, meter: &Meter, body: &str) -> CallError {
    let line = meter.thrown_at.get();
    let message = context.catch().as_exception().and_then(rquickjs::Exception::message);
    exception_at(&message.unwrap_or_else(|| error.to_string()), line, body)
}

fn exception_at(message: &str, line: Option<usize>, body: &str) -> CallError {
    let shortened = |text: &str, bytes_max| text[..text.floor_char_boundary(bytes_max)].replace('\0', " ");
    let message = shortened(message, MESSAGE_BYTES_MAX);
    let code = line.and_then(|line| body.lines().nth(line.checked_sub(1)?));
    CallError::Exception(match line.zip(code) {
        Some((line, code)) => format!("{message}, in line {line}: {}", shortened(code.trim(), SHOWN_LINE_BYTES_MAX)),
        None => message,
    })
}
