//! Lists the files of the web UI, so that the binary embeds every one of them.

use std::{env, fs, io, path::Path};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=ui");
    let mut assets = Vec::new();
    for entry in fs::read_dir("ui")? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // Editors keep lock files and backups next to the sources.
        if let Some(media) = media_type(&name).filter(|_| !name.starts_with('.')) {
            let text = format!(r#"include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/ui/", {name:?}))"#);
            assets.push(format!("StaticAsset {{ name: {name:?}, media: {media:?}, text: {text} }},\n"));
        }
    }
    assets.sort();
    let directory = env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR");
    fs::write(Path::new(&directory).join("ui_files.rs"), format!("&[\n{}]\n", assets.concat()))
}

/// Returns `None` for files that are not served under /ui/, such as type declarations.
fn media_type(name: &str) -> Option<&'static str> {
    match name.rsplit_once('.')?.1 {
        "css" => Some("text/css; charset=utf-8"),
        "js" => Some("text/javascript; charset=utf-8"),
        "svg" => Some("image/svg+xml"),
        _ => None,
    }
}
