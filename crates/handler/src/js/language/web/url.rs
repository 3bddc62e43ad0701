//! The host functions of `url.js`.

use crate::js::language::bytes::with_utf8;
use percent_encoding::percent_decode;
use rquickjs::{Ctx, Error, Function, Object};
use url::{Url, quirks};

/// The maximum length of a URL, and of each string that it is made from, in bytes.
const URL_MAX: usize = 1 << 20;

type Text<'js> = rquickjs::String<'js>;

/// Adds the functions to `host`.
pub(super) fn offer<'js>(host: &Object<'js>) -> Result<(), Error> {
    let ctx = host.ctx();
    host.set("parseUrl", Function::new(ctx.clone(), parse)?)?;
    host.set("changeUrl", Function::new(ctx.clone(), change)?)?;
    host.set("percentDecode", Function::new(ctx.clone(), decode)?)
}

/// The components of a URL, or `None` if it or its base is invalid or too long.
fn parse<'js>(
    ctx: Ctx<'js>,
    input: Text<'js>,
    base: Option<Text<'js>>,
) -> Result<Option<Object<'js>>, Error> {
    let base = match base.map(|base| read(base, None)).transpose()? {
        Some(None) => return Ok(None),
        base => base.flatten(),
    };
    components(ctx, read(input, base.as_ref())?)
}

/// The components after one of them is assigned, or `None` if the URL would be too long.
fn change<'js>(
    ctx: Ctx<'js>,
    href: Text<'js>,
    component: String,
    value: Text<'js>,
) -> Result<Option<Object<'js>>, Error> {
    let (Some(mut url), Some(value)) = (read(href, None)?, bounded(value)?) else {
        return Ok(None);
    };
    // The standard ignores an invalid value.
    match component.as_str() {
        "protocol" => _ = quirks::set_protocol(&mut url, &value),
        "username" => _ = quirks::set_username(&mut url, &value),
        "password" => _ = quirks::set_password(&mut url, &value),
        "host" => _ = quirks::set_host(&mut url, &value),
        "hostname" => _ = quirks::set_hostname(&mut url, &value),
        "port" => _ = quirks::set_port(&mut url, &value),
        "pathname" => quirks::set_pathname(&mut url, &value),
        "search" => quirks::set_search(&mut url, &value),
        "hash" => quirks::set_hash(&mut url, &value),
        _ => return Err(Error::Unknown),
    }
    components(ctx, Some(url))
}

/// Decodes `%XX` sequences as UTF-8. The result is no longer than the input.
fn decode(escapes: Text<'_>) -> Result<String, Error> {
    with_utf8(escapes, |bytes| percent_decode(bytes).decode_utf8_lossy().into_owned())
}

fn bounded(text: Text<'_>) -> Result<Option<String>, Error> {
    with_utf8(text, |bytes| (bytes.len() <= URL_MAX).then(|| String::from_utf8_lossy(bytes).into()))
}

fn read(text: Text<'_>, base: Option<&Url>) -> Result<Option<Url>, Error> {
    let Some(text) = bounded(text)? else { return Ok(None) };
    let parse = |text: &str| Url::options().base_url(base).parse(text).ok();
    // The standard ignores further slashes before a host, but the crate only after a scheme.
    let with_scheme = || {
        let scheme = base.filter(|base| base.is_special())?.scheme();
        text.starts_with(['/', '\\']).then(|| Url::parse(&format!("{scheme}:{text}")).ok())?
    };
    Ok(parse(&text).or_else(with_scheme))
}

fn components(ctx: Ctx<'_>, url: Option<Url>) -> Result<Option<Object<'_>>, Error> {
    let Some(url) = url.filter(|url| url.as_str().len() <= URL_MAX) else { return Ok(None) };
    let object = Object::new(ctx)?;
    for (name, value) in [
        ("href", quirks::href(&url)),
        ("origin", &origin(&url)),
        ("protocol", quirks::protocol(&url)),
        ("username", quirks::username(&url)),
        ("password", quirks::password(&url)),
        ("host", quirks::host(&url)),
        ("hostname", quirks::hostname(&url)),
        ("port", quirks::port(&url)),
        ("pathname", quirks::pathname(&url)),
        ("search", quirks::search(&url)),
        ("hash", quirks::hash(&url)),
    ] {
        object.set(name, value)?;
    }
    Ok(Some(object))
}

/// The standard looks inside one `blob:`. The crate recurses, which could overflow the stack.
fn origin(url: &Url) -> String {
    if url.scheme() != "blob" {
        return quirks::origin(url);
    }
    let inner = Url::parse(url.path()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    inner.map_or_else(|| "null".into(), |inner| quirks::origin(&inner))
}
