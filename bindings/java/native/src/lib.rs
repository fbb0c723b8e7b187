//! The JNI methods of `waltz.client.Native`, which expose the bridge's objects to Java.
//!
//! Java refers to objects by numeric handles, so using a released object is an error and never reads freed memory. Each
//! request and each reply crosses JNI as one byte array.

mod codec;
mod held;
mod wakeups;

use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use jni::errors::{Error, ThrowRuntimeExAndDefault};
use jni::objects::{JByteArray, JClass};
use jni::sys::jlong;
use jni::{Env, EnvUnowned, jni_mangle};
use waltz_bridge::{Call, Completions, Ended, Fault, Value};

use held::Held;

/// How long a thread waits before Java looks whether it was interrupted.
const LOOK_UP: Duration = Duration::from_millis(100);

type Reply<'local> = Result<JByteArray<'local>, Error>;

fn begin(env: &Env<'_>, target: jlong, request: &JByteArray<'_>) -> Result<Call, Error> {
    let request = env.convert_byte_array(request)?;
    let request = codec::request(&request);
    let call = request.and_then(|(name, arguments)| held::object(target)?.call(name, arguments));
    Ok(call.unwrap_or_else(|fault| Call::ended(Err(fault))))
}

/// Null for a call that has not ended.
fn reply<'local>(env: &mut Env<'local>, polled: Poll<Ended>) -> Reply<'local> {
    match polled {
        Poll::Ready(ended) => env.byte_array_from_slice(&codec::reply(ended)),
        Poll::Pending => Ok(JByteArray::default()),
    }
}

/// Calls an object, and waits a moment. A call that takes longer is held.
#[jni_mangle("waltz.client.Native")]
pub fn ask<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    target: jlong,
    request: JByteArray<'local>,
    micros: jlong,
) -> JByteArray<'local> {
    let ask = |env: &mut Env<'local>| -> Reply<'local> {
        let mut call = begin(env, target, &request)?;
        let reply = match call.wait(slice(micros)) {
            Poll::Ready(ended) => codec::reply(ended),
            Poll::Pending => codec::unfinished(held::hold(Held::Call(Arc::new(Mutex::new(call))))),
        };
        env.byte_array_from_slice(&reply)
    };
    env.with_env(ask).resolve::<ThrowRuntimeExAndDefault>()
}

/// Waits another moment for a call that is held.
#[jni_mangle("waltz.client.Native")]
pub fn resume<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    call: jlong,
    micros: jlong,
) -> JByteArray<'local> {
    let resume =
        |env: &mut Env<'local>| reply(env, with_call(call, |call| call.wait(slice(micros))));
    env.with_env(resume).resolve::<ThrowRuntimeExAndDefault>()
}

/// Polls a call that is held, without waiting. [`woken`] returns its number when it is worth polling again.
#[jni_mangle("waltz.client.Native")]
pub fn poll<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    call: jlong,
) -> JByteArray<'local> {
    let waker = wakeups::waker(call);
    let poll = |env: &mut Env<'local>| reply(env, with_call(call, |call| call.poll(&waker)));
    env.with_env(poll).resolve::<ThrowRuntimeExAndDefault>()
}

/// Waits until calls that were [polled](poll) are woken, and replies with their numbers.
#[jni_mangle("waltz.client.Native")]
pub fn woken<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    micros: jlong,
) -> JByteArray<'local> {
    let woken = |env: &mut Env<'local>| {
        let calls = wakeups::take(duration(micros)).into_iter().map(Value::Number).collect();
        reply(env, Poll::Ready(Ok(Value::List(calls))))
    };
    env.with_env(woken).resolve::<ThrowRuntimeExAndDefault>()
}

/// Calls an object, and adds the call to completions unless it ends at once.
#[jni_mangle("waltz.client.Native")]
pub fn start<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    completions: jlong,
    number: jlong,
    target: jlong,
    request: JByteArray<'local>,
) -> JByteArray<'local> {
    let start = |env: &mut Env<'local>| {
        let polled = match held::get(completions) {
            Some(Held::Completions(calls)) => calls.add(number, begin(env, target, &request)?),
            _ => Poll::Ready(Err(Fault::closed())),
        };
        reply(env, polled)
    };
    env.with_env(start).resolve::<ThrowRuntimeExAndDefault>()
}

/// Holds the bridge's first object.
#[jni_mangle("waltz.client.Native")]
pub fn library<'local>(_: EnvUnowned<'local>, _: JClass<'local>) -> jlong {
    held::hold(Held::Object(waltz_bridge::library()))
}

/// Holds new completions.
#[jni_mangle("waltz.client.Native")]
pub fn completions<'local>(_: EnvUnowned<'local>, _: JClass<'local>) -> jlong {
    held::hold(Held::Completions(Arc::new(Completions::default())))
}

/// Lets go of what is held. That withdraws a call.
#[jni_mangle("waltz.client.Native")]
pub fn release<'local>(mut env: EnvUnowned<'local>, _: JClass<'local>, number: jlong) {
    let release = |_: &mut Env<'local>| -> Result<(), Error> {
        held::release(number);
        Ok(())
    };
    env.with_env(release).resolve::<ThrowRuntimeExAndDefault>();
}

/// How many objects and calls are held.
#[jni_mangle("waltz.client.Native")]
pub fn held<'local>(_: EnvUnowned<'local>, _: JClass<'local>) -> jlong {
    held::count().try_into().unwrap_or(jlong::MAX)
}

fn with_call(number: jlong, poll: impl FnOnce(&mut Call) -> Poll<Ended>) -> Poll<Ended> {
    match held::get(number) {
        Some(Held::Call(call)) => poll(&mut call.lock().unwrap_or_else(PoisonError::into_inner)),
        _ => Poll::Ready(Err(Fault::closed())),
    }
}

fn duration(micros: jlong) -> Duration {
    Duration::from_micros(micros.max(0).cast_unsigned())
}

fn slice(micros: jlong) -> Duration {
    duration(micros).min(LOOK_UP)
}
