package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// LabelHostPaths on a container lists the grants, with commas, under which it mounts host paths. A policy sets it. The
// node mounts these paths nosuid and nodev, and follows no symbolic link to them.
const LabelHostPaths = "shoal.host-paths"

// TimeZoneFiles lists the host's files that anybody may mount read-only.
var TimeZoneFiles = []string{"/etc/localtime", "/etc/timezone"}

// controlPaths give control of a node, or of the swarm, even if they are read-only. These are the default locations,
// for an early refusal; a node also checks where its daemon really keeps its data and sockets.
var controlPaths = []string{
	"/dev", "/proc", "/sys", "/var/run", "/etc/shoal", "/run/shoal", "/run/shoal.sock", "/var/lib/shoal",
	"/run/containerd", "/run/docker.sock", "/var/lib/docker",
}

// HostPath is a file or folder of the nodes that a policy grants.
type HostPath struct {
	Path       string // absolute and clean
	IsWritable bool
}

// String returns the form that policies and [LabelHostPaths] store, such as /srv/media:ro.
func (h HostPath) String() string {
	if h.IsWritable {
		return h.Path + ":rw"
	}
	return h.Path + ":ro"
}

// Contains reports whether a clean path is h's, or lies below it.
func (h HostPath) Contains(other string) bool {
	return strings.HasPrefix(other+"/", strings.TrimSuffix(h.Path, "/")+"/")
}

// ParseHostPath reverses [HostPath.String]. It returns an error for a path that no policy can grant.
func ParseHostPath(text string) (HostPath, error) {
	name, mode, _ := strings.Cut(text, ":")
	h := HostPath{Path: path.Clean(name), IsWritable: mode == "rw"}

	switch {
	case !path.IsAbs(name) || (mode != "ro" && mode != "rw"):
		return h, errors.New("give an absolute path with :ro or :rw, such as /srv/media:ro")
	case hasParentElement(name) || strings.ContainsAny(name, ",*{") || strings.ContainsFunc(name, unicode.IsControl):
		return h, errors.New("give one exact path, without .., commas, patterns or templates")
	}

	for _, control := range controlPaths {
		if h.Contains(control) || (HostPath{Path: control}).Contains(h.Path) {
			return h, fmt.Errorf("access to %s gives control of a node, so only an admin may mount it", control)
		}
	}
	return h, nil
}

// hasParentElement reports whether a path has "..". After a symbolic link, that leads elsewhere than path.Clean shows.
func hasParentElement(name string) bool { return slices.Contains(strings.Split(name, "/"), "..") }

// HostPaths is a list of grants.
type HostPaths []HostPath

// ParseHostPaths returns the valid entries of a list. An invalid entry grants nothing.
func ParseHostPaths(entries []string) (all HostPaths) {
	for _, entry := range entries {
		if h, err := ParseHostPath(entry); err == nil {
			all = append(all, h)
		}
	}
	return all
}

// HostPathsOf returns the grants in a template's [LabelHostPaths]. The policy may have withdrawn them since.
func HostPathsOf(t *swarm.TaskSpec) HostPaths {
	if t.ContainerSpec == nil || t.ContainerSpec.Labels[LabelHostPaths] == "" {
		return nil
	}
	return ParseHostPaths(strings.Split(t.ContainerSpec.Labels[LabelHostPaths], ","))
}

// Find returns the grant that allows a mount: a bind of exactly its path, with no more access than the grant gives.
func (all HostPaths) Find(m mount.Mount) (HostPath, bool) {
	// With propagation, mounts would pass to the host, or arrive from it without nosuid and nodev.
	o := cmp.Or(m.BindOptions, &mount.BindOptions{})
	isPrivate := o.Propagation == "" || o.Propagation == mount.PropagationRPrivate
	if m.Type != mount.TypeBind || hasParentElement(m.Source) || !isPrivate {
		return HostPath{}, false
	}

	mayWrite := !m.ReadOnly || o.ReadOnlyNonRecursive
	for _, h := range all {
		if h.Path == path.Clean(m.Source) && (h.IsWritable || !mayWrite) {
			return h, true
		}
	}
	return HostPath{}, false
}

// IsTimeZoneFile reports whether a mount binds one of the [TimeZoneFiles], with whatever options.
func IsTimeZoneFile(m mount.Mount) bool {
	return m.Type == mount.TypeBind && !hasParentElement(m.Source) &&
		slices.Contains(TimeZoneFiles, path.Clean(m.Source))
}

// OnlyReadsTimeZone reports whether a mount binds one of the [TimeZoneFiles], and cannot change the host. Through a
// shared mount, another mount at the same target would cover the host's file.
func OnlyReadsTimeZone(m mount.Mount) bool {
	propagation := cmp.Or(m.BindOptions, &mount.BindOptions{}).Propagation
	isShared := propagation == mount.PropagationShared || propagation == mount.PropagationRShared
	return IsTimeZoneFile(m) && m.ReadOnly && !isShared
}

// normalizeHostPaths returns a policy's grants in their stored form. [PolicyNone] becomes the empty list.
func normalizeHostPaths(entries []string) ([]string, error) {
	if slices.Equal(entries, []string{PolicyNone}) {
		return nil, nil
	}

	out, err := normalizeEntries("host path", entries, func(text string) (string, error) {
		h, err := ParseHostPath(text)
		return h.String(), err
	})

	for _, h := range ParseHostPaths(out) {
		if h.IsWritable && slices.Contains(out, HostPath{Path: h.Path}.String()) {
			return nil, invalidArgument("host path %s is both read-only and writable: :rw allows both", h.Path)
		}
	}
	return out, err
}
