package labels

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// EntryPoints holds the names by which routers ask for ports 80 and 443, besides the customary ones.
type EntryPoints struct {
	HTTP  []string `json:",omitempty"`
	HTTPS []string `json:",omitempty"`
}

var customary = EntryPoints{HTTP: []string{"web", "http"}, HTTPS: []string{"websecure", "web-secure", "https"}}

// IsZero reports whether e adds no name.
func (e EntryPoints) IsZero() bool { return len(e.HTTP)+len(e.HTTPS) == 0 }

// Validate checks that each name is one that a label can hold, and stands for one port.
func (e EntryPoints) Validate() error {
	for _, name := range slices.Concat(e.HTTP, e.HTTPS) {
		if name == "" || strings.ContainsAny(name, ",:= \t\r\n") {
			return fmt.Errorf("invalid entry point %q: give only its name, such as public", name)
		}
		if http, https := e.lookUp(name); http && https {
			return fmt.Errorf("entry point %q stands for both port 80 and port 443: rename it in the labels", name)
		}
	}
	return nil
}

func (e EntryPoints) lookUp(name string) (http, https bool) {
	has := func(names []string) bool {
		return slices.ContainsFunc(names, func(other string) bool { return strings.EqualFold(name, other) })
	}
	return has(customary.HTTP) || has(e.HTTP), has(customary.HTTPS) || has(e.HTTPS)
}

// UseEntryPoints decides the routers' schemes by the swarm's own names, and refuses unknown ones. Until then, a router
// with such a name counts as serving both schemes.
func (d *Definitions) UseEntryPoints(names EntryPoints) error {
	return checkEach("routers", d.Routers, func(r *Router) error { return r.setSchemes(names) })
}

// errEntryPoint marks an unknown entry point.
var errEntryPoint = errors.New("the edge has no entry point")

// setSchemes interprets the router's entry points. As in Traefik, a router with TLS never serves HTTP.
func (r *Router) setSchemes(names EntryPoints) error {
	r.HTTP = len(r.EntryPoints) == 0 && r.TLS == nil
	r.HTTPS = len(r.EntryPoints) == 0 && r.TLS != nil
	for _, name := range r.EntryPoints {
		http, https := names.lookUp(name)
		if !http && !https {
			r.HTTP, r.HTTPS = true, true
			return fmt.Errorf("%w %q: use web (80) or websecure (443), or name it with "+
				"'shoal edge enable --http-entrypoint' or '--https-entrypoint'", errEntryPoint, name)
		}

		r.HTTP = r.HTTP || http && r.TLS == nil
		r.HTTPS = r.HTTPS || https
	}

	return require(r.HTTP || r.HTTPS, "tls needs the entry point websecure")
}
