package labels

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// FileSuffix ends the name of a middleware of Traefik's file provider.
const FileSuffix = "@file"

// File holds the middlewares of Traefik's dynamic configuration. Their names end with [FileSuffix].
type File struct {
	Middlewares map[string]*httproute.Middleware
	// Refused says why the other middlewares cannot be used. They do no harm until a route names one.
	Refused map[string]error
	// Ignored lists the sections and options that have no effect.
	Ignored []string
}

// ParseFile reads Traefik's dynamic configuration, as decoded from YAML or TOML. It refuses one that protects
// services by other means than middlewares.
func ParseFile(root map[string]any) (*File, error) {
	f := &File{Middlewares: map[string]*httproute.Middleware{}, Refused: map[string]error{}}
	for _, key := range slices.Sorted(maps.Keys(root)) {
		sections, _ := root[key].(map[string]any)
		if !slices.Contains([]string{"http", "tcp", "udp", "tls"}, strings.ToLower(key)) {
			return nil, fmt.Errorf("unexpected key %q: give the file that has http.middlewares", key)
		}

		for _, name := range slices.Sorted(maps.Keys(sections)) {
			if err := f.addSection(strings.ToLower(key+"."+name), sections[name]); err != nil {
				return nil, err
			}
		}
	}

	return f, require(len(f.Middlewares)+len(f.Refused) > 0, "it defines nothing below http.middlewares")
}

func (f *File) addSection(section string, content any) error {
	entries, _ := content.(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if section == "http.middlewares" {
			f.addMiddleware(name, entries[name])
		} else if err := checkDispensable(section, name, entries[name]); err != nil {
			return fmt.Errorf("%s.%s: %w", section, name, err)
		}
	}

	if section != "http.middlewares" {
		f.Ignored = append(f.Ignored, section)
	}
	return nil
}

// checkDispensable returns an error if leaving out an entry of another section would drop a protection or a TCP route.
func checkDispensable(section, name string, entry any) error {
	service, _ := findOption(entry, "service").(string)
	_, provider, _ := strings.Cut(strings.ToLower(service), "@")

	switch {
	case section == "tcp.routers", section == "udp.routers":
		return errNotHTTP
	case section == "http.routers" && (provider == "docker" || provider == "swarm"):
		return errors.New("the edge reads no routers from the file: move this one to its service's labels")
	case section == "tls.options" && strings.EqualFold(name, "default") && findOption(entry, "clientauth") != nil:
		return errors.New("the edge does not check client certificates: protect the routes otherwise, and remove it")
	}
	return nil
}

func findOption(entry any, name string) any {
	options, _ := entry.(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(options)) {
		if strings.EqualFold(key, name) {
			return options[key]
		}
	}
	return nil
}

func (f *File) addMiddleware(name string, options any) {
	key := strings.ToLower(name) + FileSuffix
	m := &httproute.Middleware{}
	err := f.decodeTree(m, []string{"http", "middlewares", name}, options)

	if m.Chain != nil { // as in Traefik, a bare name is of the same provider
		for i, member := range m.Chain.Middlewares {
			if !strings.Contains(member, "@") {
				m.Chain.Middlewares[i] += FileSuffix
			}
		}
	}

	unique := require(f.Middlewares[key] == nil && f.Refused[key] == nil, "two names differ only by case: rename one")
	if err := cmp.Or(unique, err, checkMiddleware(m)); err != nil {
		delete(f.Middlewares, key)
		f.Refused[key] = err
		return
	}

	f.Middlewares[key] = m
}

// decodeTree stores the options in node as the labels with the same paths would. The first three elements of path
// name the middleware.
func (f *File) decodeTree(m *httproute.Middleware, path []string, node any) error {
	const kindDepth, maxDepth = 4, 8
	children, isMap := node.(map[string]any)
	switch {
	case len(path) > maxDepth:
		return fmt.Errorf("unexpected %q", path[maxDepth])
	case isTuning(path):
		f.Ignored = append(f.Ignored, strings.Join(path, "."))
		return nil
	case !isMap && len(path) < kindDepth:
		return errors.New("the middleware is incomplete: give it a kind, such as basicAuth")
	case !isMap:
		value, err := formatValue(node)
		return cmp.Or(err, decode(reflect.ValueOf(m), path[kindDepth-1:], value))
	case len(path) == kindDepth: // a kind may have no options, as in compress: {}
		if err := decode(reflect.ValueOf(m), path[kindDepth-1:], ""); err != nil {
			return err
		}
	}

	for _, key := range slices.Sorted(maps.Keys(children)) {
		if err := f.decodeTree(m, append(slices.Clip(path), key), children[key]); err != nil {
			return err
		}
	}
	return nil
}

// formatValue returns a scalar or a list of scalars as a label's value.
func formatValue(node any) (string, error) {
	items, isList := node.([]any)
	if !isList {
		items = []any{node}
	}

	var texts []string
	for _, item := range items {
		switch item.(type) {
		case nil:
		case string, bool, int, int64, uint64, float64:
			texts = append(texts, strings.TrimSpace(fmt.Sprint(item)))
		default:
			return "", errors.New("a value is neither text nor a number: put it in quotes")
		}
	}
	return strings.Join(texts, ","), nil
}
