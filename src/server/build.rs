//! Lists and compresses the files of the web UI, so that the binary embeds every one of them.

use std::{
    env, fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=ui");
    let directory = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let mut assets = Vec::new();
    for name in list_files("")? {
        if let Some(media) = media_type(&name) {
            assets.push(embed(&directory, &name, media)? + ",\n");
        }
    }
    assets.sort();
    fs::write(directory.join("ui_index.rs"), embed(&directory, "index.html", "text/html; charset=utf-8")?)?;
    fs::write(directory.join("ui_files.rs"), format!("&[\n{}]\n", assets.concat()))
}

/// Returns the paths, relative to `ui`, of the files below `folder`, which is empty or ends with a slash.
fn list_files(folder: &str) -> io::Result<Vec<String>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(Path::new("ui").join(folder))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // Editors keep lock files and backups next to the sources.
        if name.starts_with('.') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            paths.extend(list_files(&format!("{folder}{name}/"))?);
        } else {
            paths.push(format!("{folder}{name}"));
        }
    }
    Ok(paths)
}

/// Writes the compressed file to `directory`, and returns the expression that embeds both forms.
fn embed(directory: &Path, name: &str, media: &str) -> io::Result<String> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(&fs::read(Path::new("ui").join(name))?)?;
    let compressed = directory.join(format!("{name}.gz"));
    fs::create_dir_all(compressed.parent().expect("the file is in a directory"))?;
    fs::write(compressed, encoder.finish()?)?;
    let text = format!(r#"include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/ui/", {name:?}))"#);
    let gzip = format!(r#"include_bytes!(concat!(env!("OUT_DIR"), "/", {name:?}, ".gz"))"#);
    Ok(format!("StaticAsset {{ name: {name:?}, media: {media:?}, text: {text}, gzip: {gzip} }}"))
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
