//! The settings that [`Config`](super::Config) has no field for. Programs construct its structs,
//! and would no longer compile if one gained a field.

use figment::Figment;
use figment::value::Value;
use quokka_views::scan::ROWS_DEFAULT_MAX;

/// The settings that are newer than the fields of [`Config`](super::Config).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extended {
    /// `views.scan_max`: the most documents or rows that a query without a suitable index examines.
    pub scan_max: usize,
    /// `handlers.deploy`: whether this node accepts uploads of code. Rust servers never do.
    pub deploy: bool,
}

impl Default for Extended {
    fn default() -> Extended {
        Extended { scan_max: ROWS_DEFAULT_MAX, deploy: false }
    }
}

impl Extended {
    /// The section, the name and the value of each setting.
    pub(super) fn entries(&self) -> [(&'static str, &'static str, Value); 2] {
        [("views", "scan_max", self.scan_max.into()), ("handlers", "deploy", self.deploy.into())]
    }

    pub(super) fn extract(figment: &Figment) -> Result<Extended, Box<figment::Error>> {
        Ok(Extended {
            scan_max: figment.extract_inner("views.scan_max")?,
            deploy: figment.extract_inner("handlers.deploy")?,
        })
    }
}
