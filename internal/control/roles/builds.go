package roles

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/privilege"
)

// allowedBuildArgs lists the arguments that an operator may give BuildKit itself. The builder checks the syntax.
var allowedBuildArgs = []string{"BUILDKIT_DOCKERFILE_CHECK", "BUILDKIT_INLINE_CACHE", "BUILDKIT_SYNTAX"}

// CheckBuild returns a PermissionDenied error unless a build's options are within the stack's fence. What its
// Dockerfile does is checked by the builder.
func (p Person) CheckBuild(stack string, b *shoalapi.Build) error {
	if stack == "" {
		return p.Check(Administer, "")
	}
	if err := p.Check(Deploy, stack); err != nil {
		return err
	}
	if err := checkBuildOptions(b); err != nil {
		return denied("the build needs an admin: %s", err)
	}

	return nil
}

func checkBuildOptions(b *shoalapi.Build) error {
	switch {
	case b.Remote != "":
		return errors.New("a context at a URL, which the node would fetch from its own network: use a folder")
	case len(b.CacheFrom) > 0:
		return fmt.Errorf("cache_from %q, which could put anything into the node's cache: remove it", b.CacheFrom[0])
	case !slices.Contains([]string{"", "default", "bridge", "none"}, b.Network):
		return fmt.Errorf("the network %q: use default or none", b.Network)
	}

	for _, name := range sortedKeys(b.Args) {
		if strings.HasPrefix(name, "BUILDKIT_") && !slices.Contains(allowedBuildArgs, name) {
			return fmt.Errorf("the argument %q", name)
		}
	}

	for _, u := range b.Ulimits {
		if u != nil && !privilege.IsOrdinaryUlimit(u.Name) {
			return fmt.Errorf("the ulimit %q", u.Name)
		}
	}

	return checkFields(b)
}
