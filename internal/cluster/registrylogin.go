package cluster

import (
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
)

// KindRegistryLogin is the swarm's login for some repositories of a registry. The API never serves its password.
const KindRegistryLogin Kind = "registry-login"

// RegistryLoginSpec holds what an admin may see of a [RegistryLogin].
type RegistryLoginSpec struct {
	// Prefix is a registry, optionally with the first segments of a path, as [ParseLoginPrefix] returns it.
	Prefix string
	// Stack is a stack's name, or the start of names and a star. Without it, the login is for all services.
	Stack    string `json:",omitempty"`
	Username string `json:",omitempty"`
}

// RegistryLogin is the record of a login that services need not bring. Only nodes with a task whose image it covers
// receive it. It has no state part.
type RegistryLogin struct {
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Spec     RegistryLoginSpec
	Password string
}

func (*RegistryLogin) Kind() Kind                 { return KindRegistryLogin }
func (l *RegistryLogin) Key() string              { return l.Spec.Key() }
func (l *RegistryLogin) GetMeta() *swarm.Meta     { return &l.Meta }
func (l *RegistryLogin) GetStateVersion() *uint64 { return &l.StateVersion }
func (l *RegistryLogin) Clone() Object            { return deepCopy(l) }
func (*RegistryLogin) MergeState(Object)          {}

// String describes the record without revealing the password.
func (l *RegistryLogin) String() string { return "login for " + l.Key() }

// GoString keeps the password out of %#v.
func (l *RegistryLogin) GoString() string { return l.String() }

// Auth returns the login as an engine takes it. Its ServerAddress is the prefix, which keeps it from other hosts.
func (l *RegistryLogin) Auth() *registry.AuthConfig {
	return &registry.AuthConfig{Username: l.Spec.Username, Password: l.Password, ServerAddress: l.Spec.Prefix}
}

// EncodedAuth returns [RegistryLogin.Auth] as an X-Registry-Auth header.
func (l *RegistryLogin) EncodedAuth() string {
	encoded, _ := authconfig.Encode(*l.Auth()) // it has only strings
	return encoded
}

// Key returns the key of the record, which is also its name: "ghcr.io/acme", or "ghcr.io/acme for shop*".
func (s RegistryLoginSpec) Key() string {
	if s.Stack == "" {
		return s.Prefix
	}
	return s.Prefix + " for " + s.Stack
}

// CoversImage reports whether the image's repository begins with the prefix, in whole segments.
func (s RegistryLoginSpec) CoversImage(image string) bool {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return false
	}

	repository := canonicalRegistry(reference.Domain(named)) + "/" + reference.Path(named)
	return strings.HasPrefix(repository+"/", s.Prefix+"/")
}

// CoversStack reports whether the login is for the stack. Only a login for all stacks covers "", which is no stack.
func (s RegistryLoginSpec) CoversStack(stack string) bool {
	return s.Stack == "" || OperatorOf(s.Stack).Covers(stack)
}

// Normalized returns the spec with its prefix and stack in their stored form, or an error if either is invalid.
func (s RegistryLoginSpec) Normalized() (RegistryLoginSpec, error) {
	if s.Stack == "*" {
		s.Stack = ""
	}
	if _, err := parseGrant(string(OperatorOf(s.Stack))); err != nil && s.Stack != "" {
		return s, invalidArgument("invalid --stack %q: give a stack, or a prefix such as 'shop-*'", s.Stack)
	}

	var err error
	s.Prefix, err = ParseLoginPrefix(s.Prefix)
	return s, err
}

// ParseLoginPrefix returns the one spelling of REGISTRY[/PATH]. It also takes the URLs that `docker login` takes.
func ParseLoginPrefix(text string) (string, error) {
	bare := strings.TrimSuffix(strings.TrimPrefix(strings.TrimPrefix(text, "https://"), "http://"), "/")
	host, path, hasPath := strings.Cut(bare, "/")
	prefix := canonicalRegistry(host)
	if hasPath && bare != "index.docker.io/v1" {
		prefix += "/" + path
	}

	// Two more segments keep the parser from adding "library".
	named, err := reference.ParseNormalizedNamed(prefix + "/a/b")
	switch {
	case err != nil:
		return "", invalidArgument("invalid prefix %q: give REGISTRY or REGISTRY/PATH in lower case and without "+
			"a tag or a star, such as ghcr.io/acme", text)
	case named.String() != prefix+"/a/b":
		return "", invalidArgument("invalid prefix %q: begin with the registry, as in docker.io/%s", text, prefix)
	case reference.Domain(named) == SwarmImageHost:
		return "", invalidArgument("invalid prefix %q: the swarm's own images need no credentials", text)
	}

	return prefix, nil
}

// LoginRegistry returns an image's registry as a login's prefix spells it.
func LoginRegistry(image string) string { return canonicalRegistry(Registry(image)) }

// dockerHubAliases are the other names of docker.io.
var dockerHubAliases = []string{"index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"}

func canonicalRegistry(host string) string {
	host = strings.ToLower(host)
	if name, ok := strings.CutSuffix(host, ":443"); ok && strings.Contains(name, ".") {
		host = name // without a dot, the rest would mean a user of Docker Hub
	}

	if slices.Contains(dockerHubAliases, host) {
		return "docker.io"
	}
	return host
}
