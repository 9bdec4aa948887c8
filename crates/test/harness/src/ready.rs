//! The line that says that a server is ready.

/// The fields of `daybook ready kafka=… http=… sql=… cluster=… data=…`. Fields of future listeners are ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ready {
    pub kafka: String,
    pub http: String,
    pub sql: String,
    pub cluster: String,
    pub data: String,
}

impl Ready {
    /// `None` where a field is missing.
    pub fn read(line: &str) -> Option<Self> {
        let fields = line.strip_prefix("daybook ready ")?;
        // The data directory comes last and may have spaces in it.
        let (listeners, data) = fields.split_once("data=")?;
        let listener = |name: &str| {
            let mut listeners = listeners.split_whitespace();
            listeners.find_map(|field| field.strip_prefix(name)?.strip_prefix('=')).map(str::to_owned)
        };
        Some(Self {
            kafka: listener("kafka")?,
            http: listener("http")?,
            sql: listener("sql")?,
            cluster: listener("cluster")?,
            data: data.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests;
