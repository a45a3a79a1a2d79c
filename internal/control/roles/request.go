package roles

import (
	"context"
	"net/http"
	"net/url"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/outward"
)

// personHeader carries a [Person] inside a manager and between managers, encoded like a URL's query.
const personHeader = "Shoal-Person"

type personKey struct{}

// WithPerson returns a context for requests that p makes. Unless p is an admin, they reach no registry on a node's
// loopback.
func WithPerson(ctx context.Context, p Person) context.Context {
	if !p.May(Administer, "") {
		ctx = outward.Only(ctx)
	}
	return context.WithValue(ctx, personKey{}, p)
}

// WithoutPerson returns a context for what the swarm does by itself in the course of a request.
func WithoutPerson(ctx context.Context) context.Context {
	return context.WithValue(ctx, personKey{}, nil)
}

// PersonFrom returns the person behind ctx. There is none for what the swarm does by itself.
func PersonFrom(ctx context.Context) (Person, bool) {
	p, ok := ctx.Value(personKey{}).(Person)
	return p, ok
}

// SetHeader copies the person in out's context into its header. Without one it deletes the header, which a client may
// have forged.
func SetHeader(out *http.Request) {
	p, ok := PersonFrom(out.Context())
	if !ok {
		out.Header.Del(personHeader)
		return
	}

	values := url.Values{"name": {p.Name}, "via": {p.Via}}
	for _, g := range p.Grants {
		values.Add("grant", string(g))
	}

	out.Header.Set(personHeader, values.Encode())
}

// AdoptHeader reverses [SetHeader]. The request must come from a manager.
func AdoptHeader(in *http.Request, records func() *store.Snapshot) *http.Request {
	text := in.Header.Get(personHeader)
	if text == "" {
		return in
	}

	values, _ := url.ParseQuery(text) // a malformed part grants nothing
	p := Person{Name: values.Get("name"), Via: values.Get("via"), Records: records}
	for _, g := range values["grant"] {
		p.Grants = append(p.Grants, cluster.Grant(g))
	}

	return in.WithContext(WithPerson(in.Context(), p))
}
