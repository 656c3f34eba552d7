// Command modzip publishes the module in the current directory to a directory that can serve as a file GOPROXY.
//
// Usage: modzip MODULE VERSION PROXY_DIR
//
// The go command has no way to package a local module, and golang.org/x/mod/zip would add a dependency.
package main

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: modzip MODULE VERSION PROXY_DIR")
	}
	if err := publish(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		log.Fatalf("cannot publish the module: %v", err)
	}
}

func publish(module, version, proxyDir string) error {
	goMod, err := os.ReadFile("go.mod")
	if err != nil {
		return err
	}
	archive, err := zipModule(module + "@" + version)
	if err != nil {
		return err
	}

	// The proxy protocol escapes capital letters, for file systems that ignore case.
	escaped := strings.ToLower(regexp.MustCompile("[A-Z]").ReplaceAllString(module, "!$0"))
	dir := filepath.Join(proxyDir, escaped, "@v")
	return errors.Join(
		os.MkdirAll(dir, 0o755),
		os.WriteFile(filepath.Join(dir, "list"), []byte(version+"\n"), 0o644),
		os.WriteFile(filepath.Join(dir, version+".info"), fmt.Appendf(nil, `{"Version": %q}`, version), 0o644),
		os.WriteFile(filepath.Join(dir, version+".mod"), goMod, 0o644),
		os.WriteFile(filepath.Join(dir, version+".zip"), archive, 0o644),
	)
}

func zipModule(prefix string) ([]byte, error) {
	var buffer bytes.Buffer
	archive := zip.NewWriter(&buffer)
	err := fs.WalkDir(os.DirFS("."), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && isExcluded(path):
			return fs.SkipDir
		case !entry.Type().IsRegular():
			return nil
		}

		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		file, err := archive.Create(prefix + "/" + path)
		if err == nil {
			_, err = file.Write(content)
		}
		return err
	})
	err = errors.Join(err, archive.Close())
	return buffer.Bytes(), err
}

// isExcluded reports whether a directory holds build output or a nested module.
func isExcluded(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "go.mod"))
	return dir == "build" || dir != "." && err == nil
}
