package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// These bound what `include` and `extends` make of small files.
const (
	maxDepth      = 20       // of either
	maxLayers     = 2000     // included files and extended services, each as often as it is used
	maxLayersSize = 16 << 20 // of their values, in bytes
)

// scope is what gives the paths and variables in a file their meaning.
type scope struct {
	dir  string            // the start of relative paths, from the first file's folder
	vars map[string]string // of included projects; the environment and the first file's .env win over them
}

// referrer is the entry of `include` or `extends` that is being resolved.
type referrer struct {
	file sourceFile
	path []string
}

// fail records an error about the entry, or about the keys below it.
func (a *adapter) fail(r referrer, text string, below ...string) {
	a.unresolved = true
	a.record(finding{text: text, fatal: true}, []sourceFile{r.file}, slices.Concat(r.path, below)...)
}

// remoteName matches the references that Compose would download.
var remoteName = regexp.MustCompile(`^([a-zA-Z][a-zA-Z0-9+.-]+://|git@|github\.com/)`)

// openReferenced returns the Compose file that is called name in the folder dir. A malformed one has its own finding.
func (a *adapter) openReferenced(dir, name string) (file sourceFile, err error) {
	if remoteName.MatchString(name) {
		return file, errors.New("a URL is not read: save the file beside this one, and give its path")
	}

	path := a.joinPath(dir, name)
	if i := slices.IndexFunc(a.referenced, func(f sourceFile) bool { return f.path == path }); i >= 0 {
		return a.referenced[i], nil
	}

	shown := path
	if a.bundle == nil && !filepath.IsAbs(path) {
		shown = filepath.Join(filepath.Dir(a.Files[0]), path)
	}

	text, err := a.readFile(a.hostPath(path))
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		err = fmt.Errorf("%s: %w", shown, failed.Err)
	}
	if err != nil {
		return file, err
	}

	file, malformed := parseFile(shown, text)
	if malformed != nil {
		a.findings = append(a.findings, *malformed)
		return file, fmt.Errorf("%s is malformed", shown)
	}

	file.path = path
	a.warnRespelled(file)
	a.referenced = append(a.referenced, file)
	return file, nil
}

// admit reports whether the limits allow one more layer with the given content.
func (a *adapter) admit(r referrer, content any) bool {
	if a.layers > maxLayers || a.layersSize > maxLayersSize {
		return false // and was reported
	}

	a.layers++
	a.layersSize += sizeOf(content)
	switch {
	case a.layers > maxLayers:
		a.fail(r, fmt.Sprintf("include and extends are used more than %d times: split the stack", maxLayers))
	case a.layersSize > maxLayersSize:
		a.fail(r, fmt.Sprintf("include and extends add more than %d MiB: split the stack", maxLayersSize>>20))
	default:
		return true
	}

	return false
}

// sizeOf estimates the bytes of a decoded YAML value.
func sizeOf(v any) int {
	size := 16
	switch v := v.(type) {
	case map[string]any:
		for key, e := range v {
			size += len(key) + sizeOf(e)
		}
	case []any:
		for _, e := range v {
			size += sizeOf(e)
		}
	case string:
		size += len(v)
	}

	return size
}

// checkChain returns an error if next, to which the files or services in chain have led, is among them or too deep.
func checkChain(chain []string, next string) error {
	if i := slices.Index(chain, next); i >= 0 {
		return fmt.Errorf("cycle: %s -> %s", strings.Join(chain[i:], " -> "), next)
	}
	if len(chain) > maxDepth {
		return fmt.Errorf("%s is nested more than %d deep", next, maxDepth)
	}
	return nil
}
