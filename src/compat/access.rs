//! Permissions as they were released. The methods that check one accept these too.

use quokka_platform::access as internal;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right<'a> {
    Command { entity_type: &'a str, name: &'a str },
    SomeCommand(&'a str),
    Read(&'a str),
    History(&'a str),
    Feed(&'a str),
    Erase(&'a str),
    View(&'a str),
    Admin(Area),
    Metrics,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Area {
    Views,
    Archive,
    Handlers,
    Cluster,
    Tasks,
}

impl<'a> From<Right<'a>> for internal::Right<'a> {
    fn from(right: Right<'a>) -> Self {
        match right {
            Right::Command { entity_type, name } => Self::Command { entity_type, name },
            Right::SomeCommand(entity_type) => Self::SomeCommand(entity_type),
            Right::Read(entity_type) => Self::Read(entity_type),
            Right::History(entity_type) => Self::History(entity_type),
            Right::Feed(entity_type) => Self::Feed(entity_type),
            Right::Erase(entity_type) => Self::Erase(entity_type),
            Right::View(view) => Self::View(view),
            Right::Admin(area) => Self::Admin(area.into()),
            Right::Metrics => Self::Metrics,
        }
    }
}

impl From<Area> for internal::Area {
    fn from(area: Area) -> Self {
        match area {
            Area::Views => Self::Views,
            Area::Archive => Self::Archive,
            Area::Handlers => Self::Handlers,
            Area::Cluster => Self::Cluster,
            Area::Tasks => Self::Tasks,
        }
    }
}
