package doctor

import (
	"cmp"
	"io/fs"
	"strings"
)

// Family is a group of distributions that share a package manager and the names of packages.
type Family string

// The families. That of an unknown distribution is "".
const (
	Debian Family = "debian" // with Ubuntu and Raspberry Pi OS
	RHEL   Family = "rhel"   // with Rocky, Alma, Oracle, CentOS, Fedora and Amazon Linux
	SUSE   Family = "suse"
)

// System is a host's distribution. Remedies are given in its words.
type System struct {
	// ID and Version are ID and VERSION_ID of os-release(5), such as "ubuntu" and "22.04".
	ID, Version string
	// Name is its PRETTY_NAME.
	Name   string
	Family Family
	// Pi means that the machine is a Raspberry Pi. Its 64-bit system calls itself Debian.
	Pi bool
}

// ReadSystem identifies the distribution whose root directory is root.
func ReadSystem(root fs.FS) System {
	data, err := fs.ReadFile(root, "etc/os-release")
	if err != nil {
		data, _ = fs.ReadFile(root, "usr/lib/os-release") // without either, the system is unknown
	}

	values := map[string]string{}
	for line := range strings.Lines(string(data)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		values[key] = strings.Trim(value, `"'`)
	}

	s := System{
		ID:      cmp.Or(values["ID"], "linux"),
		Version: values["VERSION_ID"],
		Name:    cmp.Or(values["PRETTY_NAME"], "Linux"),
	}
	for id := range strings.FieldsSeq(s.ID + " " + values["ID_LIKE"]) {
		s.Family = cmp.Or(s.Family, familyOf(id))
	}

	model, _ := fs.ReadFile(root, "sys/firmware/devicetree/base/model") // only boards have one
	s.Pi = s.ID == "raspbian" || strings.HasPrefix(string(model), "Raspberry Pi")
	return s
}

func familyOf(id string) Family {
	switch id {
	case "debian", "ubuntu", "raspbian":
		return Debian
	case "rhel", "centos", "fedora", "amzn":
		return RHEL
	case "suse", "opensuse", "sles":
		return SUSE
	}

	return ""
}

// String returns a short name, such as "debian 12".
func (s System) String() string { return strings.TrimSpace(s.ID + " " + s.Version) }

// InstallCommand returns the command with which a person installs a package, or "" on an unknown system.
func (s System) InstallCommand(pkg string) string { return s.packageCommand("install", pkg) }

// upgradeCommand returns the command that brings an installed package to the distribution's latest version.
func (s System) upgradeCommand(pkg string) string {
	if s.Family == Debian {
		return "apt-get update && " + s.InstallCommand(pkg)
	}

	return s.packageCommand("update", pkg)
}

func (s System) packageCommand(verb, pkg string) string {
	manager := map[Family]string{Debian: "apt-get", RHEL: "dnf", SUSE: "zypper"}[s.Family]
	if s.ID == "amzn" && s.Version == "2" {
		manager = "yum"
	}
	if manager == "" {
		return ""
	}

	return manager + " " + verb + " " + pkg
}
