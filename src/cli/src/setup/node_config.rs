//! Edits `node.toml` in place.
//!
//! A setup owns the node's ID, addresses, initial members and certificate directory. Every other setting and every
//! comment belongs to the operator. The result is validated together with the drop-ins before anything is written.

use std::{io, path::Path};

use raftq_common::{small_file, tls::PortTlsMode};
use raftq_server::{config::Config, keyring_file};
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, RawString, Table, TableLike, Value};

use super::{
    layout::{Layout, config_error},
    node_addresses::{NodeAddresses, PortAddresses},
    node_files::NodeFiles,
};
use crate::{error::CliError, requests::credentials::file_error};

/// Returns the new text of the file, or `None` if the file needs no change.
pub fn edited_text(layout: &Layout, node: &NodeFiles) -> Result<Option<String>, CliError> {
    let path = layout.node_config();
    let old_text = match small_file::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        text => text.map_err(|error| file_error("read", &path, &error))?,
    };
    let mut document = old_text.parse::<DocumentMut>().map_err(anyhow::Error::from)?;

    let root = document.as_table_mut();
    set(root, "id", node.id as i64);
    root.entry("data_dir").or_insert_with(|| toml_edit::value(layout.state_dir.display().to_string()));
    if !layout.is_packaged {
        root.entry("local_users").or_insert_with(|| toml_edit::value("owner"));
    }
    set_addresses(root, &node.addresses);
    set_certificate_directory(root, layout);
    set_members(&mut document, node);

    let text = document.to_string();
    let config = Config::from_text(&path, text.as_bytes(), layout.variables.clone()).map_err(config_error)?;
    match conflict(&config, node) {
        Some(conflict) => Err(CliError::usage(format!(
            "cannot set up a node: {conflict}. Remove that setting from {}, its drop-ins and the environment",
            path.display()
        ))),
        None => Ok((text != old_text).then_some(text)),
    }
}

/// Describes a setting that contradicts the setup.
fn conflict(config: &Config, node: &NodeFiles) -> Option<&'static str> {
    let NodeAddresses { api, peer, alias } = &node.addresses;
    let tls = config.tls.as_ref()?;
    let issued = keyring_file::directory(&config.data_dir);

    let conflicts = [
        (config.id != node.id, "`id` overrides the ID that the cluster assigns"),
        (config.advertise.api != api.advertised, "`api` or `advertise_api` overrides this node's address"),
        (config.advertise.peer != peer.advertised, "`peer` or `advertise_peer` overrides this node's address"),
        (alias.as_ref().is_some_and(|alias| !config.names.contains(alias)), "`names` omits the value of --host"),
        (tls.api.mode != PortTlsMode::Require, "`tls.api_mode` would let the CA keys travel without TLS"),
        (tls.peer.mode != PortTlsMode::Require, "`tls.peer_mode` would let the CA keys travel without TLS"),
        (
            tls.names.is_some() || !tls.peer.files.all().all(|file| file.starts_with(&issued)),
            "`tls.dir` or `tls.peer` would have no effect, because the node issues its own certificates",
        ),
    ];
    conflicts.into_iter().find_map(|(applies, conflict)| applies.then_some(conflict))
}

fn set_addresses(root: &mut Table, addresses: &NodeAddresses) {
    set_port(root, "api", &addresses.api);
    set_port(root, "peer", &addresses.peer);

    if let Some(alias) = addresses.alias.as_deref()
        && let Some(names) = root.entry("names").or_insert_with(|| toml_edit::value(Array::new())).as_array_mut()
        && names.iter().all(|name| name.as_str() != Some(alias))
    {
        names.push(alias);
    }
}

fn set_port(root: &mut Table, key: &str, port: &PortAddresses) {
    let advertise_key = format!("advertise_{key}");
    let advertised = port.advertised.as_str();
    let is_unmoved = root.get(&advertise_key).or_else(|| root.get(key)).and_then(Item::as_str) == Some(advertised);

    match &port.listen {
        Some(listen) => set(root, key, listen.as_str()),
        // The operator may have chosen an interface, or a port to which NAT forwards the advertised one.
        None if is_unmoved && root.contains_key(key) => {}
        None => set(root, key, port.all_interfaces()),
    }
    if root.get(key).and_then(Item::as_str) != Some(advertised) || root.contains_key(&advertise_key) {
        set(root, &advertise_key, advertised);
    }
}

/// Replaces the value of an earlier setup, which may have had another data directory, but not the operator's value.
fn set_certificate_directory(root: &mut Table, layout: &Layout) {
    if let Some(tls) = root.entry("tls").or_insert_with(toml_edit::table).as_table_like_mut()
        && tls.get("dir").and_then(Item::as_str).is_none_or(|dir| Path::new(dir).ends_with(keyring_file::DIRECTORY))
    {
        set(tls, "dir", keyring_file::directory(&layout.state_dir).display().to_string());
    }
}

/// The first node is the only initial member, and other nodes list none.
fn set_members(document: &mut DocumentMut, node: &NodeFiles) {
    let old_members = document.remove("member").and_then(|item| item.into_array_of_tables().ok());
    let mut old_members = old_members.unwrap_or_default().into_iter();

    if node.is_first {
        let mut member = old_members.next().unwrap_or_default();
        set(&mut member, "id", node.id as i64);
        set(&mut member, "api", node.addresses.api.advertised.as_str());
        set(&mut member, "peer", node.addresses.peer.advertised.as_str());

        let mut members = ArrayOfTables::new();
        members.push(member);
        document.insert("member", Item::ArrayOfTables(members));
    }

    // The comments above an entry can be about anything, such as a disabled setting, so they outlive the entry.
    let comments: String = old_members.map(|member| comments_of(&member)).collect();
    if !comments.is_empty() {
        let trailing = format!("\n{comments}{}", document.trailing().as_str().unwrap_or_default());
        document.set_trailing(trailing);
    }
}

/// No value in a member's entry contains a `#`.
fn comments_of(member: &Table) -> String {
    let above = member.decor().prefix().and_then(RawString::as_str).unwrap_or_default();
    let beside = member.decor().suffix().and_then(RawString::as_str).unwrap_or_default();
    let text = format!("{above}\n{beside}\n{member}");
    text.lines().filter_map(|line| line.split_once('#')).map(|(_, comment)| format!("#{comment}\n")).collect()
}

/// Sets a key, and keeps its leading and trailing comments.
fn set(table: &mut dyn TableLike, key: &str, value: impl Into<Value>) {
    let mut value: Value = value.into();
    match table.get_mut(key).and_then(Item::as_value_mut) {
        Some(old_value) => {
            *value.decor_mut() = old_value.decor().clone();
            *old_value = value;
        }
        None => drop(table.insert(key, Item::Value(value))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setup_keeps_chosen_interface_until_node_moves() {
        let text = "api = \"192.0.2.1:7401\"\npeer = \"192.0.2.1:7501\"\n";
        let mut document: DocumentMut = text.parse().unwrap();

        set_addresses(document.as_table_mut(), &NodeAddresses::new("192.0.2.1", None, None).unwrap());
        assert_eq!(document.to_string(), text);

        let moved = NodeAddresses::new("192.0.2.2", None, None).unwrap();
        set_addresses(document.as_table_mut(), &moved);
        assert_eq!(document["api"].as_str(), Some(moved.api.all_interfaces().as_str()));
        assert_eq!(document["advertise_api"].as_str(), Some("192.0.2.2:7401"));
    }
}
