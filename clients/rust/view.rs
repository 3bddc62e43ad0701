//! Documents of views: by key, by what they hold, and in groups.

use super::client::Client;
use super::error::{Error, typed};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::marker::PhantomData;

/// Columns of these names need `[eq]`.
const PARAMETERS: [&str; 11] =
    ["avg", "by", "count", "cursor", "limit", "max", "min", "order", "q", "sum", "wait"];

/// A column that holds `T`. The type of a view's documents has a constant for each.
pub struct Column<Document, T>(&'static str, PhantomData<fn() -> (Document, T)>);

/// What a document has to hold.
pub struct ViewFilter<Document>((String, String), PhantomData<fn() -> Document>);

/// Which documents come first.
pub struct ViewOrder<Document>(String, PhantomData<fn() -> Document>);

impl<Document, T: ToString> Column<Document, T> {
    pub(super) const fn new(name: &'static str) -> Self {
        Column(name, PhantomData)
    }

    fn compare(&self, comparison: &str, value: String) -> ViewFilter<Document> {
        let is_plain = comparison == "eq" && !PARAMETERS.contains(&self.0);
        let name = if is_plain { self.0.to_owned() } else { format!("{}[{comparison}]", self.0) };
        ViewFilter((name, value), PhantomData)
    }

    /// It is this.
    pub fn is(&self, value: impl Into<T>) -> ViewFilter<Document> {
        self.compare("eq", value.into().to_string())
    }

    /// It is greater.
    pub fn gt(&self, value: impl Into<T>) -> ViewFilter<Document> {
        self.compare("gt", value.into().to_string())
    }

    /// It is this or greater.
    pub fn gte(&self, value: impl Into<T>) -> ViewFilter<Document> {
        self.compare("gte", value.into().to_string())
    }

    /// It is less.
    pub fn lt(&self, value: impl Into<T>) -> ViewFilter<Document> {
        self.compare("lt", value.into().to_string())
    }

    /// It is this or less.
    pub fn lte(&self, value: impl Into<T>) -> ViewFilter<Document> {
        self.compare("lte", value.into().to_string())
    }

    /// It is one of these.
    pub fn is_in(&self, values: impl IntoIterator<Item = impl Into<T>>) -> ViewFilter<Document> {
        let quoted = |value: T| format!("\"{}\"", value.to_string().replace('"', "\"\""));
        let values: Vec<String> = values.into_iter().map(|value| quoted(value.into())).collect();
        self.compare("in", values.join(","))
    }

    /// It is empty.
    pub fn is_null(&self) -> ViewFilter<Document> {
        self.compare("is", "null".to_owned())
    }

    /// The smallest first.
    pub fn ascending(&self) -> ViewOrder<Document> {
        ViewOrder(self.0.to_owned(), PhantomData)
    }

    /// The largest first.
    pub fn descending(&self) -> ViewOrder<Document> {
        ViewOrder(format!("-{}", self.0), PhantomData)
    }
}

impl<Document> Column<Document, String> {
    /// It begins with this.
    pub fn prefix(&self, beginning: impl Into<String>) -> ViewFilter<Document> {
        self.compare("prefix", beginning.into())
    }
}

/// A view.
#[derive(Debug, Clone)]
#[must_use]
pub struct ViewReader<Document> {
    client: Client,
    name: &'static str,
    parameters: Vec<(String, String)>,
    document: PhantomData<fn() -> Document>,
}

#[derive(Deserialize)]
struct Found {
    document: Map<String, Value>,
}

#[derive(Default, Deserialize)]
struct Page {
    #[serde(alias = "groups")]
    documents: VecDeque<Value>,
    next: Option<String>,
}

impl<Document: DeserializeOwned> ViewReader<Document> {
    pub(super) fn new(client: &Client, name: &'static str) -> Self {
        ViewReader { client: client.clone(), name, parameters: Vec::new(), document: PhantomData }
    }

    /// Has reads wait until the view holds what this token of an answer stands for. `None` changes
    /// nothing.
    pub fn min<'t>(mut self, token: impl Into<Option<&'t str>>) -> Self {
        self.parameters.extend(token.into().map(|token| ("min".to_owned(), token.to_owned())));
        self
    }

    /// The document with this key, where there is one.
    pub async fn document(&self, key: &str) -> Result<Option<Document>, Error> {
        match self.client.read(&["views", self.name, key], &self.parameters).await {
            Ok(Found { mut document }) => {
                document.insert("key".to_owned(), key.into());
                typed(&Value::Object(document)).map(Some)
            }
            Err(error) if error.is_refused_as(404, "not-in-view") => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// All documents, until filters narrow it.
    pub fn query(self) -> ViewQuery<Document> {
        ViewQuery { view: self, order: Vec::new(), page: None, read: typed }
    }

    /// Figures of all documents, until `by` parts them and filters narrow them.
    pub fn groups(self) -> ViewQuery<Document, ViewGroup<Document>>
    where
        Document: Default + Serialize,
    {
        ViewQuery { view: self, order: Vec::new(), page: None, read: group }.with("count", "true")
    }
}

/// Figures of documents. Its parts have just the columns that were asked for.
#[derive(Debug, Clone, PartialEq)]
pub struct ViewGroup<Document> {
    /// What its documents have in common.
    pub by: Document,
    /// How many they are.
    pub count: u64,
    /// The sums.
    pub sum: Document,
    /// By the names of columns, since the average of integers has a fraction.
    pub avg: BTreeMap<String, Option<f64>>,
    /// The smallest values.
    pub min: Document,
    /// The largest values.
    pub max: Document,
}

fn group<Document>(json: &Value) -> Result<ViewGroup<Document>, Error>
where
    Document: Default + Serialize + DeserializeOwned,
{
    let mut common: Map<String, Value> = typed(json)?;
    let [count, sum, avg, min, max] = ["count", "sum", "avg", "min", "max"]
        .map(|name| common.remove(name).unwrap_or_else(|| json!({})));
    let part = |columns: Value| {
        let mut all: Map<String, Value> = typed(&json!(Document::default()))?;
        all.extend(typed::<Map<String, Value>>(&columns)?);
        typed(&all.into())
    };
    let (by, sum, min, max) = (part(common.into())?, part(sum)?, part(min)?, part(max)?);
    Ok(ViewGroup { by, count: typed(&count)?, sum, avg: typed(&avg)?, min, max })
}

/// Documents or groups that are asked for page by page, as they are needed.
#[must_use]
pub struct ViewQuery<Document, Item = Document> {
    view: ViewReader<Document>,
    order: Vec<String>,
    /// What is left of the latest page.
    page: Option<Page>,
    read: fn(&Value) -> Result<Item, Error>,
}

impl<Document> ViewQuery<Document, ViewGroup<Document>> {
    /// A group for each value of this column.
    pub fn by<T>(self, column: Column<Document, T>) -> Self {
        self.with("by", column.0)
    }

    /// With the sum of this column.
    pub fn sum<T>(self, column: Column<Document, T>) -> Self {
        self.with("sum", column.0)
    }

    /// With its average.
    pub fn avg<T>(self, column: Column<Document, T>) -> Self {
        self.with("avg", column.0)
    }

    /// With its smallest value.
    pub fn min_of<T>(self, column: Column<Document, T>) -> Self {
        self.with("min", column.0)
    }

    /// With its largest value.
    pub fn max_of<T>(self, column: Column<Document, T>) -> Self {
        self.with("max", column.0)
    }

    /// As `order`, by a figure such as `count` or `-sum.price`; with `-`, the largest first.
    pub fn order_by_figure(self, figure: &str) -> Self {
        self.order(ViewOrder(figure.to_owned(), PhantomData))
    }
}

impl<Document, Item> ViewQuery<Document, Item> {
    fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.view.parameters.push((name.to_owned(), value.into()));
        self
    }

    /// Only those of which this is true as well.
    pub fn filter(mut self, ViewFilter((name, value), _): ViewFilter<Document>) -> Self {
        // Nothing is in an empty list, which the server would take for one of the empty text.
        if name.ends_with("[in]") && value.is_empty() {
            self.page = Some(Page::default());
        }
        self.with(&name, value)
    }

    /// Only those that have all of these words in the columns of `search`.
    pub fn search(self, words: impl Into<String>) -> Self {
        self.with("q", words)
    }

    /// In this order, where earlier ones do not decide.
    pub fn order(mut self, order: ViewOrder<Document>) -> Self {
        self.order.push(order.0);
        self
    }

    /// How many documents one request asks for, up to 1,000; else 100.
    pub fn page_size(self, limit: usize) -> Self {
        self.with("limit", limit.to_string())
    }

    /// The next one, or none after the last. Each page has a deadline of its own.
    pub async fn next(&mut self) -> Result<Option<Item>, Error> {
        loop {
            let mut cursor = None;
            if let Some(page) = &mut self.page {
                if let Some(document) = page.documents.pop_front() {
                    return (self.read)(&document).map(Some);
                }
                let Some(next) = &page.next else { return Ok(None) };
                cursor = Some(("cursor".to_owned(), next.clone()));
            }
            let mut parameters = self.view.parameters.clone();
            if !self.order.is_empty() {
                parameters.push(("order".to_owned(), self.order.join(",")));
            }
            parameters.extend(cursor);
            self.page = Some(self.view.client.read(&["views", self.view.name], &parameters).await?);
        }
    }

    /// Those of all pages.
    pub async fn all(mut self) -> Result<Vec<Item>, Error> {
        let mut documents = Vec::new();
        while let Some(document) = self.next().await? {
            documents.push(document);
        }
        Ok(documents)
    }
}
