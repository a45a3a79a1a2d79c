package ocispec

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/cgroups/v3"
	ctrapparmor "github.com/containerd/containerd/v2/pkg/apparmor"
	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/profilename"
)

// unconfined is the profile name that disables seccomp or AppArmor.
const unconfined = "unconfined"

// maxSeccompProfileSize limits a seccomp profile, in bytes. Docker's default profile is 16 KiB.
const maxSeccompProfileSize = 1 << 20

// defaultCaps returns Docker's default capabilities, without the CAP_ prefix.
func defaultCaps() []string {
	return []string{"AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE",
		"NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"}
}

// securityOptions holds the parsed --security-opt values.
type securityOptions struct {
	noNewPrivileges bool
	seccomp         string // "", unconfined, "builtin" or a profile in JSON
	apparmor        string // "", unconfined or the name of a loaded profile
	writableCgroups *bool
}

// parseSecurityOptions parses --security-opt. Options that the host cannot enforce are rejected, not ignored.
func (host *Host) parseSecurityOptions(h *container.HostConfig) (securityOptions, error) {
	var o securityOptions
	invalid := func(format string, args ...any) (securityOptions, error) {
		return o, ledger.Errorf(errdefs.ErrInvalidArgument, format, args...)
	}

	for _, opt := range h.SecurityOpt {
		switch opt {
		case "no-new-privileges":
			o.noNewPrivileges = true
			continue
		case "writable-cgroups":
			yes := true
			o.writableCgroups = &yes
			continue
		case "disable":
			continue // disables SELinux labels, which Shoal never sets
		}

		sep := "="
		if !strings.Contains(opt, sep) {
			sep = ":" // Docker's legacy syntax
		}

		key, value, ok := strings.Cut(opt, sep)
		if !ok {
			return invalid("invalid --security-opt 1: %q", opt)
		}

		switch key {
		case "no-new-privileges", "writable-cgroups":
			yes, err := strconv.ParseBool(value)
			if err != nil {
				return invalid("invalid --security-opt 2: %q", opt)
			}

			if key == "writable-cgroups" {
				o.writableCgroups = &yes
			} else {
				o.noNewPrivileges = yes
			}
		case "seccomp":
			o.seccomp = value
		case "apparmor":
			o.apparmor = value
		case "label":
			if value != "disable" {
				return o, ledger.Errorf(errdefs.ErrNotImplemented, "not implemented yet: SELinux labels: %q", opt)
			}
		default:
			return invalid("invalid --security-opt 2: %q", opt)
		}
	}

	if o.apparmor != "" && o.apparmor != unconfined && !host.apparmor {
		return invalid("AppArmor is not enabled in your kernel, cannot use the AppArmor profile %q", o.apparmor)
	}

	if o.hasCustomSeccomp() {
		if !host.seccomp {
			return invalid("seccomp is not enabled in your kernel, cannot run a custom seccomp profile")
		}

		// Only a check: Build compiles the filter against the container's spec.
		empty := &specs.Spec{Process: &specs.Process{Capabilities: &specs.LinuxCapabilities{}}}
		if _, err := loadSeccomp(o.seccomp, empty); err != nil {
			return o, err
		}
	}

	return o, nil
}

// hasCustomSeccomp reports whether the user supplied a seccomp profile.
func (o *securityOptions) hasCustomSeccomp() bool {
	return o.seccomp != "" && o.seccomp != unconfined && o.seccomp != "builtin"
}

// loadSeccomp compiles a profile in Docker's format. The result depends on the architecture, the kernel and the
// capabilities in s.
func loadSeccomp(profile string, s *specs.Spec) (*specs.LinuxSeccomp, error) {
	if len(profile) > maxSeccompProfileSize {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
			"Decoding seccomp profile failed: it is larger than %d bytes", maxSeccompProfileSize)
	}

	// seccomp.LoadProfile does not check for null rules.
	var rules struct {
		Syscalls []json.RawMessage `json:"syscalls"`
	}
	if json.Unmarshal([]byte(profile), &rules) == nil {
		for i, r := range rules.Syscalls {
			if bytes.Equal(r, []byte("null")) {
				return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
					"Decoding seccomp profile failed: rule %d of syscalls is null", i)
			}
		}
	}

	f, err := seccomp.LoadProfile(profile, s)
	if err != nil {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "%s", err)
	}

	return f, nil
}

// applyPrivileges sets capabilities, devices, seccomp and AppArmor. Capabilities come first, because the seccomp
// filter depends on them.
func (b *Builder) applyPrivileges(
	ctx context.Context,
	h *container.HostConfig,
	opts Options,
	s *specs.Spec,
) (err error) {
	caps := opts.capabilities
	s.Process.Capabilities = &specs.LinuxCapabilities{Bounding: caps}
	if s.Process.User.UID == 0 {
		s.Process.Capabilities.Permitted, s.Process.Capabilities.Effective = caps, caps
	}

	if h.Privileged {
		err := oci.ApplyOpts(ctx, nil, nil, s, oci.WithHostDevices, oci.WithAllDevicesAllowed, oci.WithWriteableSysfs)
		if err != nil {
			return err
		}
	}

	if err := addDevices(h, opts.deviceRules, s); err != nil {
		return err
	}

	o := opts.security
	writable := h.Privileged
	if o.writableCgroups != nil {
		writable = *o.writableCgroups
	}

	if writable {
		if err := oci.ApplyOpts(ctx, nil, nil, s, oci.WithWriteableCgroupfs); err != nil {
			return err
		}
	}

	s.Process.NoNewPrivileges = o.noNewPrivileges
	switch {
	case o.seccomp == unconfined, !b.Host.seccomp:
	case o.hasCustomSeccomp():
		s.Linux.Seccomp, err = loadSeccomp(o.seccomp, s)
	case !h.Privileged:
		s.Linux.Seccomp, err = seccomp.GetDefaultProfile(s)
	}
	if err != nil {
		return err
	}

	s.Process.ApparmorProfile = b.Host.selectAppArmorProfile(h, o)
	if name := s.Process.ApparmorProfile; name != profilename.Docker && name != profilename.Own {
		return nil
	}

	return loadAppArmor(s.Process.ApparmorProfile)
}

// AppArmorProfile returns the profile of a container with these settings. It returns "" if the host has no AppArmor
// or rejects the security options.
func (host *Host) AppArmorProfile(h *container.HostConfig) string {
	o, err := host.parseSecurityOptions(h)
	if err != nil {
		return ""
	}

	return host.selectAppArmorProfile(h, o)
}

// selectAppArmorProfile returns a container's profile, or "" if the host has no AppArmor.
func (host *Host) selectAppArmorProfile(h *container.HostConfig, o securityOptions) string {
	switch {
	case !host.apparmor:
		return ""
	case o.apparmor != "":
		return o.apparmor
	case h.Privileged:
		return unconfined
	}

	return host.profile
}

// resolveCapabilities returns the capabilities of the container's main process, with the CAP_ prefix.
func resolveCapabilities(h *container.HostConfig) ([]string, error) {
	all := cap.Known()
	if current, err := cap.Current(); err == nil {
		all = current
	}

	caps := defaultCaps()
	for i := range caps {
		caps[i] = "CAP_" + caps[i]
	}

	add, addAll, err := normalizeCaps(all, h.CapAdd)
	if err != nil {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid CapAdd: %s", err)
	}

	drop, dropAll, err := normalizeCaps(all, h.CapDrop)
	if err != nil {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid CapDrop: %s", err)
	}

	dropped := func(name string) bool { return slices.Contains(drop, name) }
	switch {
	case h.Privileged:
		return slices.Clone(all), nil
	case addAll:
		return slices.DeleteFunc(slices.Clone(all), dropped), nil
	case dropAll:
		caps = nil
	}

	caps = append(slices.DeleteFunc(caps, dropped), add...)
	slices.Sort(caps)
	return slices.Compact(caps), nil
}

// normalizeCaps converts capability names to the kernel's spelling and reports whether ALL is among them.
func normalizeCaps(available, list []string) (out []string, all bool, err error) {
	for _, name := range list {
		name, err := ledger.ParseCapability(name)
		switch {
		case err != nil:
			return nil, false, err
		case name == "ALL":
			all = true
			continue
		case !slices.Contains(available, name):
			return nil, false, ledger.Errorf(errdefs.ErrInvalidArgument,
				"capability not supported by your kernel or not available in the current environment: %q", name)
		}

		out = append(out, name)
	}

	return out, all, nil
}

// probeSecurity detects AppArmor and seccomp support.
func (host *Host) probeSecurity() {
	host.apparmor = ctrapparmor.HostSupports()
	_, err := os.Stat("/proc/sys/kernel/seccomp/actions_avail")
	host.seccomp = err == nil
}

// SecurityFeatures lists the host's security features as `docker info` shows them. An empty seccompProfile means the
// built-in one.
func SecurityFeatures(seccompProfile string) []string {
	var h Host
	h.probeSecurity()

	var out []string
	if h.apparmor {
		out = append(out, "name=apparmor")
	}

	if h.seccomp {
		out = append(out, "name=seccomp,profile="+cmp.Or(seccompProfile, "builtin"))
	}

	if cgroups.Mode() == cgroups.Unified {
		out = append(out, "name=cgroupns")
	}

	return out
}
