package roles

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/privilege"
)

// plainList matches a list of host paths that needs no quotes. An admin may paste the advised command into a shell,
// and an operator has chosen the paths.
var plainList = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// isAmong reports whether a privilege is a mount that one of the grants allows.
func isAmong(p privilege.Privilege, grants cluster.HostPaths) bool {
	if p.Kind != privilege.HostMount {
		return false
	}

	_, ok := grants.Find(*p.Mount)
	return ok
}

// adviseOnBind returns the end of the refusal of a host mount, or "" if only an admin can have it. The advised command
// also grants the service's other binds, and repeats the policy's list, which it replaces.
func (f fence) adviseOnBind(refused mount.Mount, all []privilege.Privilege) string {
	if cluster.IsTimeZoneFile(refused) && !refused.ReadOnly {
		return ", unless you make it read-only with :ro"
	}
	if _, ok := findNeededGrant(refused); !ok || f.stack == "" || f.snap.Preview(f.stack) != nil {
		return ""
	}

	current := cmp.Or(policy.For(f.snap, f.stack), &cluster.PolicySpec{Stacks: f.stack})
	grants := policy.HostPaths(current)
	for _, p := range all {
		if p.Kind != privilege.HostMount || isAmong(p, grants) {
			continue
		}

		if needed, ok := findNeededGrant(*p.Mount); ok {
			grants = slices.DeleteFunc(grants, func(h cluster.HostPath) bool { return h.Path == needed.Path })
			grants = append(grants, needed)
		}
	}

	var entries []string
	for _, h := range grants {
		entries = append(entries, h.String())
	}

	list, pattern := strings.Join(entries, ","), current.Stacks
	if !plainList.MatchString(list + strings.TrimSuffix(pattern, "*")) {
		return ", which an admin can grant: see 'shoal policy set --help'"
	}
	if strings.HasSuffix(pattern, "*") {
		pattern = `"` + pattern + `"`
	}
	return fmt.Sprintf(", which an admin can grant with 'shoal policy set %s --host-paths %s'", pattern, list)
}

// findNeededGrant returns the narrowest grant that allows a mount, if a policy can have one.
func findNeededGrant(m mount.Mount) (cluster.HostPath, bool) {
	if cluster.IsTimeZoneFile(m) {
		return cluster.HostPath{}, false
	}
	return cluster.ParseHostPaths([]string{m.Source + ":ro", m.Source + ":rw"}).Find(m)
}

// checkRestricted returns an error if a task has a granted path, but has started before the grant.
func (f fence) checkRestricted(t *cluster.Task) error {
	if source := policy.FindUnrestricted(policy.For(f.snap, f.stack), &t.Spec); source != "" {
		return fmt.Errorf("the bind mount of %q from before its grant: replace the task with 'shoal policy apply %s'",
			source, f.stack)
	}
	return nil
}
