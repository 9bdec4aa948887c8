//! Signs in the browser of a person who uses the web console. `POST /session` exchanges a password or a token for a
//! random cookie, so that the page need not store the credentials.
//!
//! A session is kept in the memory of one member, so that an operator can sign in without a leader and with a full disk. It ends
//! when the password or token that began it is no longer valid. After a single sign-on, a [`StaffSession`] decides that.
//!
//! The cookie counts only together with the header `daybook-console`. A page of another origin cannot send that header, unless
//! it is in `http.allowed_origins`, and then the cookie is ignored.
//!
//! A *member* is one node of the cluster. An `Identity` is a signed-in user, and its `check` fails when its credentials
//! have expired or were revoked.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, header};
use daybook_auth::{Identity, Operation, Origin, Resource, ResourceType};
use daybook_listen::route::{Client, Done, Json, Permission, Problem, Route, Routes, State};
use parking_lot::Mutex;
use serde::Serialize;
use utoipa::ToSchema;

use crate::oidc::{OidcProvider, StaffSession};

pub(crate) const PATH: &str = "/session";
pub(crate) const CONSOLE_HEADER: &str = "daybook-console";
const LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// A further sign-in ends the user's oldest session.
const USER_SESSIONS_MAX: usize = 32;
const SESSIONS_MAX: usize = 10_000;
/// An *end user* is a customer of an application, who signs in with that application's JWT. Anyone may be able to
/// become one, so their sessions must not keep the operators from signing in.
const SESSIONS_FOR_END_USERS_MAX: usize = SESSIONS_MAX / 2;

/// The addresses of the node's listeners.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub kafka: SocketAddr,
    pub http: SocketAddr,
    pub sql: SocketAddr,
    pub has_tls: bool,
}

pub(crate) struct Sessions {
    /// The name contains the number of the port, because a browser shares cookies between the ports of a host.
    cookie_name: String,
    open: Mutex<HashMap<u128, Session>>,
}

#[derive(Clone)]
struct Session {
    identity: Identity,
    /// After a single sign-on, this has the current identity, and `identity` is only the first one.
    staff: Option<Arc<StaffSession>>,
    ends: Instant,
}

/// What the listener tells the handlers of [`PATH`] and of `/oidc` about a request.
#[derive(Clone)]
pub(crate) struct SessionRequest {
    pub sessions: Arc<Sessions>,
    pub oidc: Option<Arc<OidcProvider>>,
    pub has_credentials: bool,
    pub is_encrypted: bool,
}

#[derive(Serialize, ToSchema)]
struct SessionDocument {
    user: String,
    anonymous: bool,
    administrator: bool,
    /// The node has no users, and allows everything.
    open: bool,
    version: &'static str,
    /// What the client may do with the cluster.
    operations: Vec<String>,
    may_create_topics: bool,
    /// Null while the node is starting.
    addresses: Option<ListenerAddresses>,
    /// The advertised addresses, and an id that is new for each start: `instance=ID kafka=ADDR http=ADDR sql=ADDR`.
    node: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct ListenerAddresses {
    kafka: String,
    sql: String,
    http: String,
    tls: bool,
}

type SetCookie = [(HeaderName, String); 1];
pub(crate) type WithCookie<T> = (SetCookie, Json<T>);

pub(crate) fn routes(addresses: Option<Addresses>) -> Routes {
    Routes::group("Access", addresses)
        .add(Route::get(PATH, "Get the client's user and the node's addresses", Permission::SignedIn), show)
        .add(Route::post(PATH, "Exchange the header Authorization for a cookie", Permission::SignedIn), sign_in)
        .add(Route::delete(PATH, "End the session of the cookie", Permission::SignedIn), sign_out)
        .finish()
}

async fn show(State(addresses): State<Option<Addresses>>, client: Client, headers: HeaderMap) -> Json<SessionDocument> {
    // A listener on all interfaces is reachable by the name that this request used.
    let requested = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let reachable = |address: SocketAddr| match &requested {
        Some(requested) if address.ip().is_unspecified() => format!("{}:{}", requested.host(), address.port()),
        _ => address.to_string(),
    };

    Json(SessionDocument {
        user: client.name().to_owned(),
        anonymous: client.is_anonymous(),
        administrator: client.is_administrator(),
        open: client.access().is_open(),
        version: env!("CARGO_PKG_VERSION"),
        operations: client.operations(Resource::CLUSTER),
        may_create_topics: client.allows(Operation::Create, Resource::CLUSTER)
            || client.allows_any(Operation::Create, ResourceType::Topic),
        node: client.access().node_description(),
        addresses: addresses.map(|all| ListenerAddresses {
            kafka: reachable(all.kafka),
            sql: reachable(all.sql),
            http: reachable(all.http),
            tls: all.has_tls,
        }),
    })
}

async fn sign_in(
    addresses: State<Option<Addresses>>,
    Extension(request): Extension<SessionRequest>,
    client: Client,
    headers: HeaderMap,
) -> Result<WithCookie<SessionDocument>, Problem> {
    // Otherwise a session could renew itself.
    if !request.has_credentials {
        return Err(Problem::malformed("the header Authorization is missing; send a password or a token in it"));
    }

    Ok((request.begin(&client, None, &headers)?, show(addresses, client, headers).await))
}

async fn sign_out(Extension(request): Extension<SessionRequest>, headers: HeaderMap) -> WithCookie<Done> {
    request.sessions.end(&headers);
    (request.cookie(&request.sessions.cookie_name, "; Max-Age=0", &headers), Json(Done {}))
}

/// The values of the cookie `name` in a request of the console. There are several if consoles run below nested prefixes.
pub(crate) fn cookies<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = headers.get_all(header::COOKIE).iter().filter(move |_| headers.contains_key(CONSOLE_HEADER));
    let all = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    all.filter_map(move |cookie| str::from_utf8(cookie).ok()?.trim().strip_prefix(name)?.strip_prefix('='))
}

impl SessionRequest {
    /// Replaces the session of the browser with one for `identity`.
    pub fn begin(
        &self,
        identity: &Identity,
        staff: Option<StaffSession>,
        headers: &HeaderMap,
    ) -> Result<SetCookie, Problem> {
        self.sessions.end(headers);
        let id = self.sessions.begin(identity, staff)?;
        Ok(self.cookie(&self.sessions.cookie_name, &format!("{id:032x}"), headers))
    }

    /// Without the attribute `Path`, a browser limits the cookie to the prefix below which it sees the console.
    pub fn cookie(&self, name: &str, value: &str, headers: &HeaderMap) -> SetCookie {
        let has_tls_proxy = headers.get(header::ORIGIN).is_some_and(|page| page.as_bytes().starts_with(b"https:"));
        let secure = if self.is_encrypted || has_tls_proxy { "; Secure" } else { "" };
        [(header::SET_COOKIE, format!("{name}={value}; HttpOnly; SameSite=Strict{secure}"))]
    }
}

impl Sessions {
    pub fn new(port: u16) -> Self {
        Self { cookie_name: format!("daybook_session_{port}"), open: Mutex::default() }
    }

    /// The user of a valid session that a cookie of the request names.
    pub async fn find(&self, headers: &HeaderMap, from: Origin) -> Option<Identity> {
        for session in self.named_in(headers) {
            let identity = match session.staff {
                Some(staff) => staff.identity(from).await,
                None => Some(session.identity),
            };
            if let Some(identity) = identity.filter(|identity| identity.check().is_ok()) {
                return Some(identity);
            }
        }
        None
    }

    fn named_in(&self, headers: &HeaderMap) -> Vec<Session> {
        let sessions = self.ids(headers).filter_map(|id| self.open.lock().get(&id).cloned());
        sessions.filter(|session| session.ends > Instant::now()).collect()
    }

    fn begin(&self, identity: &Identity, staff: Option<StaffSession>) -> Result<u128, Problem> {
        let mut open = self.open.lock();
        let now = Instant::now();
        open.retain(|_, session| session.ends > now);

        let of_user = open.iter().filter(|(_, session)| session.identity.name() == identity.name());
        if of_user.clone().count() >= USER_SESSIONS_MAX
            && let Some((&oldest, _)) = of_user.min_by_key(|(_, session)| session.ends)
        {
            open.remove(&oldest);
        }
        let sessions_max = if identity.is_end_user() { SESSIONS_FOR_END_USERS_MAX } else { SESSIONS_MAX };
        if open.len() >= sessions_max {
            return Err(Problem::too_many_requests(format!(
                "this member has {sessions_max} sessions; use another member"
            )));
        }

        let id = rand::random();
        open.insert(id, Session { identity: identity.clone(), staff: staff.map(Arc::new), ends: now + LIFETIME });
        Ok(id)
    }

    fn end(&self, headers: &HeaderMap) {
        for id in self.ids(headers) {
            self.open.lock().remove(&id);
        }
    }

    fn ids<'a>(&'a self, headers: &'a HeaderMap) -> impl Iterator<Item = u128> + 'a {
        cookies(headers, &self.cookie_name).filter_map(|value| u128::from_str_radix(value, 16).ok())
    }
}
