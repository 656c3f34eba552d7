//! The fields of a job, defined once.
//!
//! The table generates [`Field`], by which a node selects, writes and filters the fields, and [`JobRecord`],
//! into which clients decode them. A node therefore cannot write a field that the record lacks. The reference, the wire
//! types and the web UI's list of fields follow from the record's schema.

/// The data that a field is made from, in addition to the job itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Job,
    Spec,
    /// Spec, results and attempts.
    Ops,
    Reasons,
    Progress,
    Checkpoint,
    Counts,
    /// The indexes and the settings in memory.
    State,
}

/// Where a field appears, if the caller has not selected it by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldDisplay {
    /// Listings include the field by default.
    Summary,
    /// Few jobs have this count or flag, so a full job omits it if it is 0 or false.
    OmitZero,
    /// Few jobs have this field, so the JSON omits it instead of writing null.
    OmitNull,
    /// The field repeats what other fields say, so the piped output of `raftq show` has it only with `--all`.
    Derived,
    /// The terminal view of `raftq show` presents the field in its own way, and adds no generic entry for it.
    Dedicated,
}

/// Expands the table. `table.rs` describes the syntax of a row.
macro_rules! fields {
    (getters use $doc_name:ident, $job_name:ident, $spec_name:ident; {$(
        $(#[doc = $doc:literal])+
        $(#[schemars $schema:tt])?
        $name:ident: $type:ty $(as $filter_type:ty)? = $variant:ident,
        $(display [$($display:ident),+],)?
        from $source:ident => $getter:expr;
    )*}) => {
        /// A job with the requested fields. Times are milliseconds since 1970.
        ///
        /// A field has its default value if the request did not select it, the caller cannot read it, or the node is
        /// too old to have it. Unknown fields are ignored.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Job", transform = schema::optional_fields))]
        pub struct JobRecord {
            $(
                $(#[doc = $doc])+
                #[serde(deserialize_with = "null_as_default")]
                $(#[cfg_attr(test, schemars $schema)])?
                pub $name: $type,
            )*
            /// The number of similar jobs. Present only with the `similar` parameter.
            #[serde(skip_serializing_if = "Option::is_none")]
            #[cfg_attr(test, schemars(transform = schema::list_marker))]
            pub similar: Option<u64>,
            /// The job does not exist. Present only with the `ids` parameter, and only beside `id`.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            #[cfg_attr(test, schemars(transform = schema::list_marker))]
            pub missing: bool,
        }

        /// One field of a job.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Field { $($(#[doc = $doc])+ $variant,)* }

        impl Field {
            pub const ALL: &'static [Field] = &[$(Field::$variant,)*];

            pub fn name(self) -> &'static str {
                match self { $(Field::$variant => stringify!($name),)* }
            }

            pub fn source(self) -> Source {
                match self { $(Field::$variant => Source::$source,)* }
            }

            #[doc(hidden)]
            pub fn display(self) -> &'static [FieldDisplay] {
                match self { $(Field::$variant => &[$($(FieldDisplay::$display),+)?],)* }
            }

            /// The field with this name.
            pub fn parse(name: &str) -> Option<Field> {
                Field::ALL.iter().copied().find(|field| field.name() == name)
            }

            /// The field with this name, or a message for an unknown name.
            pub fn named(name: &str) -> Result<Field, String> {
                Field::parse(name).ok_or_else(|| {
                    let known: Vec<_> = Field::ALL.iter().map(|field| field.name()).collect();
                    let suggestion =
                        near(name, &known).map(|suggestion| format!("did you mean {suggestion}? ")).unwrap_or_default();
                    format!("`{name}` is no field of a job; {suggestion}there are {}", known.join(", "))
                })
            }

            /// The fields of a whole job.
            pub fn whole() -> Vec<Field> {
                Field::ALL.iter().copied().filter(|field| !Field::ONLY_BY_NAME.contains(field)).collect()
            }

            /// The fields that listings show by default.
            pub fn summary() -> Vec<Field> {
                Field::ALL.iter().copied().filter(|field| field.display().contains(&FieldDisplay::Summary)).collect()
            }

            /// Returns the `fields` parameter that selects these fields.
            pub fn join(fields: &[Field]) -> String {
                fields.iter().map(|field| field.name()).collect::<Vec<_>>().join(",")
            }
        }

        impl Field {
            /// A whole job omits these fields, which would repeat values that can be large.
            pub(crate) const ONLY_BY_NAME: [Field; 2] = [Field::Outcome, Field::Arguments];

            pub(crate) fn field_type(self) -> FieldType {
                match self { $(Field::$variant => field_type_of!($type $(, $filter_type)?),)* }
            }

            pub(crate) fn write<S: Serializer>(self, $doc_name: &JobDoc<'_>, serializer: S) -> Result<S::Ok, S::Error> {
                let $job_name = &$doc_name.parts.job;
                let $spec_name = $doc_name.parts.spec.as_deref();
                match self { $(Field::$variant => evaluate(|| Some($getter)).serialize(serializer),)* }
            }
        }
    };
}

// The macros are visible only to the modules that follow them.
mod table;

pub use self::table::{Field, JobRecord};

/// Runs a getter in a closure, so that `?` leaves only the getter.
fn evaluate<T>(getter: impl FnOnce() -> Option<T>) -> Option<T> {
    getter()
}
