// Command bundle builds the console's page from src and third_party into assets, without Node. It also declares
// the server's messages in src/wire.ts. It runs in the directory of package web, by go generate.
package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"

	"github.com/evanw/esbuild/pkg/api"
)

// libraries maps imports to unchanged files of the packages in package-lock.json. The directory is not called vendor,
// because Go leaves those out of a module.
var libraries = map[string]string{
	"preact":             "./third_party/preact/dist/preact.mjs",
	"preact/hooks":       "./third_party/preact/hooks/dist/hooks.mjs",
	"preact/jsx-runtime": "./third_party/preact/jsx-runtime/dist/jsxRuntime.mjs",
	"@xterm/xterm":       "./third_party/@xterm/xterm/lib/xterm.mjs",
	"@xterm/addon-fit":   "./third_party/@xterm/addon-fit/lib/addon-fit.mjs",
}

func main() {
	log.SetFlags(0)
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	if err := os.WriteFile(typesFile, declareTypes(), 0o644); err != nil {
		return err
	}

	files, err := build()
	if err != nil {
		return err
	}

	if err := os.RemoveAll("assets"); err != nil {
		return err
	}
	if err := os.Mkdir("assets", 0o755); err != nil {
		return err
	}

	for name, data := range files {
		if err := os.WriteFile(filepath.Join("assets", name+".gz"), compress(data), 0o644); err != nil {
			return err
		}
	}

	return nil
}

// build returns the uncompressed files of the bundle by name.
func build() (map[string][]byte, error) {
	dir, err := os.Getwd()
	if err != nil {
		return nil, err
	}

	result := api.Build(api.BuildOptions{
		AbsWorkingDir:     dir,
		EntryPoints:       []string{"src/main.tsx", "src/style.css", "src/icon.svg"},
		Outdir:            "assets",
		Alias:             libraries,
		Loader:            map[string]api.Loader{".svg": api.LoaderCopy},
		Bundle:            true,
		Splitting:         true,
		Format:            api.FormatESModule,
		Target:            api.ES2022,
		Charset:           api.CharsetUTF8,
		LegalComments:     api.LegalCommentsNone, // see licenses.txt
		MinifyWhitespace:  true,
		MinifyIdentifiers: true,
		MinifySyntax:      true,
	})
	if len(result.Errors) > 0 {
		return nil, errors.New(strings.Join(api.FormatMessages(result.Errors, api.FormatMessagesOptions{}), ""))
	}

	files := map[string][]byte{}
	for _, f := range result.OutputFiles {
		files[filepath.Base(f.Path)] = f.Contents
	}

	files["licenses.txt"], err = collectLicenses()
	return files, err
}

func collectLicenses() ([]byte, error) {
	var all []byte
	for _, name := range []string{"preact", "@xterm/xterm", "@xterm/addon-fit"} {
		text, err := os.ReadFile(filepath.Join("third_party", name, "LICENSE"))
		if err != nil {
			return nil, err
		}

		all = fmt.Appendf(all, "%s\n\n%s\n\n", name, text)
	}

	return all, nil
}

func compress(data []byte) []byte {
	var out bytes.Buffer // which cannot fail
	w, _ := gzip.NewWriterLevel(&out, gzip.BestCompression)
	_, _ = w.Write(data)
	_ = w.Close()
	return out.Bytes()
}
