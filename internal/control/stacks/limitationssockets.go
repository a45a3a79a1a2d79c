package stacks

import (
	"slices"
	"strings"
	"unicode"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

var causeUnixSocket = cause{"unix-socket",
	"Other services may reach %s through a Unix socket, which Shoal does not check, and where requests do not wait.",
	"Connect over TCP, and remove the socket's mount. To catch failed releases, a healthcheck is enough."}

// checkUnixSocket finds a server that probably takes requests on a Unix socket in a shared mount, as PHP-FPM does from
// nginx. Nodes report only TCP listeners, so its releases are judged like those of a worker.
func (v *survey) checkUnixSocket(s *cluster.Service) {
	hasListened := v.hasListened(s)
	isSilent := !hasListened && !hasEntrance(s) && v.hasRunWatched(s)
	isCaller := func(other *cluster.Service) bool {
		isDependent := dependsOn(other, s)
		isInFront := hasEntrance(other) && !hasEntrance(s) && !dependsOn(s, other)
		return slices.ContainsFunc(listSharedMounts(s, other), func(m mount.Mount) bool {
			return (isSocketFolder(m) && (isDependent || isInFront)) || (isSilent && isDependent)
		})
	}
	if !slices.ContainsFunc(v.servers, isCaller) {
		return
	}

	v.add(causeUnixSocket, s.Spec.Name, zeroDowntime)
	if !hasListened && !status.HasHealthCheck(&s.Service) {
		v.add(causeUnixSocket, s.Spec.Name, autoRollback)
	}
}

// hasRunWatched reports whether a task of the service has run whose listeners its node would have reported.
func (v *survey) hasRunWatched(s *cluster.Service) bool {
	old, exists := findInStack(v.before, v.stack, s.Spec.Name)
	if !exists || !cluster.IsComposeMode(old.Spec.Labels) {
		return false
	}

	hasRun := func(t *cluster.Task) bool { return !t.RunningAt.IsZero() }
	return slices.ContainsFunc(slices.Collect(v.before.TasksByService(old.ID)), hasRun)
}

func dependsOn(s, other *cluster.Service) bool {
	return slices.ContainsFunc(s.Dependencies(), func(d cluster.Dependency) bool {
		return d.CandidateNames(s.Spec.Labels)[0] == other.Spec.Name
	})
}

// listSharedMounts returns the mounts in which s can create a socket that other sees. It leaves out the host's own
// sockets and runtime folders, such as /var/run/docker.sock, of which both are clients.
func listSharedMounts(s, other *cluster.Service) (shared []mount.Mount) {
	for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
		isOfHost := strings.HasPrefix(strings.TrimPrefix(m.Source, "/var"), "/run/") ||
			strings.HasSuffix(m.Source, ".sock")
		isSame := func(theirs mount.Mount) bool { return theirs.Source == m.Source }
		isShared := slices.ContainsFunc(other.Spec.TaskTemplate.ContainerSpec.Mounts, isSame)
		if cluster.HoldsData(m) && !isOfHost && isShared {
			shared = append(shared, m)
		}
	}
	return shared
}

// isSocketFolder reports whether a mount is named like a folder for sockets: /var/run/php, or the volume php_socket.
func isSocketFolder(m mount.Mount) bool {
	split := func(name string) []string {
		return strings.FieldsFunc(name, func(r rune) bool { return !unicode.IsLetter(r) })
	}

	// A volume's name begins with that of its stack, which says nothing.
	source := split(m.Source)
	words := slices.Concat(split(m.Target), source[max(0, len(source)-1):])
	return slices.ContainsFunc(words, isAmong([]string{"run", "sock", "socket", "sockets"}))
}
