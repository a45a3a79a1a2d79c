package doctor

import (
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const (
	ubuntu22 = "ID=ubuntu\nID_LIKE=debian\nVERSION_ID=\"22.04\"\n"
	rocky9   = "ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\nVERSION_ID=\"9.0\"\n"
	piModel  = "sys/firmware/devicetree/base/model"
)

// wantFinding checks the level of a check, and that its text, followed by "; run: " and the remedy, contains words.
func wantFinding(t *testing.T, findings []Finding, check string, level Level, words string) {
	t.Helper()
	i := slices.IndexFunc(findings, func(f Finding) bool { return f.Check == check })
	if i < 0 {
		t.Fatalf("nothing of %s: %+v", check, findings)
	}

	if f := findings[i]; f.Level != level || !strings.Contains(f.Found+"; run: "+f.Remedy, words) {
		t.Errorf("got %+v, want a %s with %q", f, level, words)
	}
}

func TestNoEgressHookInEachSystemsWords(t *testing.T) {
	for osRelease, want := range map[string]string{
		ubuntu22: "run: apt-get install linux-generic-hwe-22.04 && reboot",
		"":       "general kernel, 5.16 or later",
	} {
		h, f := healthyHost(), DefaultFacts()
		h.putFile("etc/os-release", osRelease)
		f.Trial = &KernelTrial{Step: "nftables", Error: "not supported", NoEgressHook: true}
		wantFinding(t, h.Examine(t.Context(), f).Findings, CheckRules, Failure, want)
	}
}

func TestALateTrialDoesNotBlameTheKernel(t *testing.T) {
	f := DefaultFacts()
	f.Trial = &KernelTrial{Step: "nftables", Error: "context deadline exceeded", TimedOut: true}
	wantFinding(t, healthyHost().Examine(t.Context(), f).Findings, CheckRules, Failure, "less busy; run: uptime")
}

func TestConfigurationOnlyExplainsAFailure(t *testing.T) {
	h, f := healthyHost(), DefaultFacts()
	f.Trial = &KernelTrial{Step: "VXLAN", Error: "not supported"}
	wantFinding(t, h.Examine(t.Context(), f).Findings, CheckRules, Failure, "VXLAN: not supported; run: dmesg")

	var config strings.Builder
	for _, feature := range kernelFeatures() {
		config.WriteString(feature.option + "=y\n")
	}

	h.putFile("etc/os-release", ubuntu22)
	h.putFile("proc/config.gz", string(zipped(strings.Replace(config.String(), "VXLAN=y", "VXLAN=m", 1))))
	wantFinding(t, h.Examine(t.Context(), f).Findings, CheckRules, Failure, "has no CONFIG_VXLAN")
	wantFinding(t, h.Examine(t.Context(), f).Findings, CheckRules, Failure, "install linux-modules-extra-6.1")

	h.Release, f.Trial = "5.14.0", &KernelTrial{WireGuard: true}
	findings := h.Examine(t.Context(), f).Findings
	wantFinding(t, findings, CheckRules, OK, "VXLAN and WireGuard")
	wantFinding(t, findings, "kernel", OK, "Linux 5.14.0 on ubuntu 22.04")
	wantFinding(t, findings, "encryption", OK, "the kernel's WireGuard")
}

func TestMemoryControllerInEachSystemsWords(t *testing.T) {
	for _, tt := range []struct {
		files map[string]string
		want  string
	}{
		{map[string]string{piModel: "Raspberry Pi 5", "boot/firmware/cmdline.txt": ""},
			"sed -i '1s/$/ cgroup_enable=memory/' /boot/firmware/cmdline.txt"},
		{map[string]string{piModel: "Raspberry Pi 4"}, "' /boot/cmdline.txt"},
		{map[string]string{"etc/os-release": "ID=arch"}, "remove cgroup_disable"},
	} {
		h := healthyHost()
		h.putFile("sys/fs/cgroup/cgroup.controllers", "cpuset cpu io pids")
		h.putFile("proc/cmdline", "quiet cgroup_disable=memory")
		for name, text := range tt.files {
			h.putFile(name, text)
		}

		wantFinding(t, h.Examine(t.Context(), DefaultFacts()).Findings, "cgroups", Warning, tt.want)
	}
}

func TestRuncWithKnownEscapes(t *testing.T) {
	for version, want := range map[string]Level{
		"1.1.5+ds1": Warning, "1.2.7": Warning, "1.2.8": OK, "1.3.0-rc.1": Warning, "1.3.2": Warning,
		"1.3.3-0ubuntu1~24.04.2": OK, "1.4.0-rc.2": Warning, "1.4.0-rc.3": OK, "1.4.0": OK, "1.10.0": OK,
	} {
		h := healthyHost()
		h.stubCommand("runc --version", "runc version "+version+"\nspec: 1.0.2", nil)
		wantFinding(t, h.Examine(t.Context(), DefaultFacts()).Findings, CheckRunc, want, version)
	}
}

func TestPrograms(t *testing.T) {
	const ownRunc, ownRestic = "/usr/bin/shoal-runc", "/usr/bin/shoal-restic"
	examine := func(h *Host, runc, restic string) []Finding {
		return h.Examine(t.Context(), Facts{Runtime: runc, Restic: restic}).Findings
	}

	h := healthyHost()
	h.stubCommand("nft --version", "", exec.ErrNotFound)
	wantFinding(t, examine(h, "runc", "restic"), "nft", OK, "not installed")
	wantFinding(t, examine(h, "runc", "restic"), CheckRestic, OK, "not installed")
	wantFinding(t, examine(h, ownRunc, "restic"), CheckRunc, Failure, "install Shoal again")

	h.stubCommand(ownRunc+" --version", "runc version 1.5.4", nil)
	h.stubCommand(ownRestic+" version", "restic 0.18.0 compiled with go1.24.4 on linux/amd64", nil)
	wantFinding(t, examine(h, ownRunc, ownRestic), CheckRunc, OK, "1.5.4, Shoal's own")
	wantFinding(t, examine(h, ownRunc, ownRestic), CheckRestic, OK, "0.18.0, Shoal's own")

	h.stubCommand(ownRestic+" version", "", errors.New("GLIBC_2.34 not found"))
	h.stubCommand("restic version", "restic 0.12.1 compiled with go1.18.1 on linux/amd64", nil)
	wantFinding(t, examine(h, ownRunc, ownRestic), CheckRestic, Warning, "0.12.1 is too old")

	h.stubCommand("youki --version", "youki version 0.5.0", nil)
	wantFinding(t, examine(h, "youki", "restic"), CheckRunc, OK, "0.5.0")

	h.stubCommand("runc --version", "", exec.ErrNotFound)
	h.putFile("etc/os-release", rocky9)
	wantFinding(t, examine(h, "runc", "restic"), CheckRunc, Failure, "carries shoal-runc")
}

func TestParseKernelTrial(t *testing.T) {
	if got := ParseKernelTrial("a warning\n{\"Step\": \"veth\"}\n"); got == nil || got.Step != "veth" {
		t.Errorf("got %+v, want the step veth", got)
	}

	for _, output := range []string{"", "null", "shoald: flag provided but not defined"} {
		if got := ParseKernelTrial(output); got != nil {
			t.Errorf("%q became %+v", output, got)
		}
	}
}

func FuzzReadSystem(f *testing.F) {
	f.Add(rocky9)
	f.Fuzz(func(t *testing.T, text string) {
		s := ReadSystem(fstest.MapFS{"usr/lib/os-release": {Data: []byte(text)}})
		if advice, command := s.kernelRemedy(); (advice == "") == (command == "") || strings.HasPrefix(command, " ") {
			t.Errorf("%+v has the advice %q and the command %q", s, advice, command)
		}
	})
}

func FuzzParseVersion(f *testing.F) {
	f.Add("runc version 1.4.0-rc.3")
	f.Fuzz(func(t *testing.T, output string) {
		if v, err := parseVersion(output); err == nil && !strings.Contains(output, v.text) {
			t.Errorf("%q has the version %q", output, v.text)
		}
	})
}

func TestFirewallMustPassWireGuardWhereItMayBeUsed(t *testing.T) {
	for want, f := range map[string]Facts{
		"unchecked": {Member: true},
		"optional":  {},
		"needed":    {Member: true, UsesEncryption: true},
	} {
		f.EncryptedPort = 7946
		got := "unchecked"
		for _, p := range listSwarmPorts(&f) {
			if p.Number == 7946 && p.Proto == "udp" {
				got = map[bool]string{true: "optional", false: "needed"}[p.Optional]
			}
		}

		if got != want {
			t.Errorf("member %v, encrypted %v: the port is %s, want %s", f.Member, f.UsesEncryption, got, want)
		}
	}
}
