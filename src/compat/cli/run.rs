//! Runs subcommands with their released arguments. If a subcommand gains a flag, give its default
//! in the conversion here.

use super::arguments::{
    BenchArgs, ClientArgs, Database, DevArgs, ExportArgs, Folders, ImportArgs, Language, NewArgs,
    ReplayArgs, SendArgs, Settings, TestArgs, Trust, TypesArgs,
};
use crate::compat::config::Config;
use crate::compat::convert::convert;
use crate::{commands, tools};
use quokka_server::config::Overrides;
use std::process::ExitCode;

convert! {
    Settings => tools::settings::ServerFlags { config, listen, storage, entities, views }
    Folders => tools::settings::ProjectFlags { config, entities, views }
    Database => tools::database::Database { config, storage }
    Trust => tools::client::Trust { token, ca }
    NewArgs => commands::new::NewArgs { name, template }
    DevArgs => commands::develop::dev::DevArgs {
        listen, fresh, timeout; project: |args| args.folders.clone().into()
    }
    TestArgs => commands::develop::test::TestArgs {
        filters, watch, junit, timeout, seed, program; project: |args| args.folders.clone().into()
    }
    TypesArgs => commands::develop::types::TypesArgs { check; project: |args| args.folders.clone().into() }
    ClientArgs => commands::develop::client::ClientArgs { language, to, types; package: |_| None }
    ReplayArgs => commands::develop::replay::ReplayArgs {
        types, storage, last, show; project: |args| args.folders.clone().into()
    }
    ExportArgs => commands::data::export::ExportArgs { what, to, database }
    ImportArgs => commands::data::import::ImportArgs { file, database }
    BenchArgs => commands::bench::BenchArgs {
        url, trust, entities, connections, duration, entity_type, command, request, bulk, bundle,
        view, json
    }
    SendArgs => commands::data::send::SendArgs {
        file, command, id_from, command_id_from, batch, skip, encoding, deadline, url, trust
    }
}

impl From<Language> for commands::develop::client::Language {
    fn from(language: Language) -> Self {
        match language {
            Language::Typescript => Self::Typescript,
            Language::Python => Self::Python,
            Language::Go => Self::Go,
            Language::Rust => Self::Rust,
        }
    }
}

/// Declares a function for each subcommand that could be called.
macro_rules! subcommands {
    ($($name:ident($arguments:ty) -> $result:ty = $run:path;)+) => {
        $(pub async fn $name(args: &$arguments) -> anyhow::Result<$result> {
            $run(&args.clone().into()).await
        })+
    };
}

subcommands! {
    new(NewArgs) -> () = commands::new::run;
    dev(DevArgs) -> () = commands::develop::dev::run;
    test(TestArgs) -> ExitCode = commands::develop::test::run;
    types(TypesArgs) -> () = commands::develop::types::run;
    client(ClientArgs) -> () = commands::develop::client::run;
    replay(ReplayArgs) -> () = commands::develop::replay::run;
    send(SendArgs) -> () = commands::data::send::run;
    export(ExportArgs) -> () = commands::data::export::run;
    import(ImportArgs) -> () = commands::data::import::run;
}

impl Settings {
    pub fn overrides(&self) -> Overrides {
        tools::settings::ServerFlags::from(self.clone()).overrides()
    }
}

impl BenchArgs {
    pub fn options(&self) -> tools::bench::Options {
        commands::bench::BenchArgs::from(self.clone()).options()
    }
}

pub fn find(folders: &Folders, overrides: Overrides) -> anyhow::Result<Config> {
    Ok(tools::settings::find(&folders.clone().into(), overrides)?.into())
}

pub fn passed_over(config: &Config) -> Option<&'static str> {
    tools::settings::ignored_entities_warning(&config.clone().into())
}
