package e2e

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/nameserver"
	"shoal.dev/shoal/test/need"
)

// BootWithDocker is like BootBare, for machines that form a Docker swarm. The first ones are its managers. On the
// laptop, dockerN is the client of machine N's Docker.
func (tl *TestLab) BootWithDocker(count, managers int) Laptop {
	tl.T.Helper()
	if _, err := tl.DockerVersion(tl.T.Context()); err != nil {
		need.Missing(tl.T, "%v", err)
	}

	lt := tl.BootBare(count)
	for n := 1; n <= count; n++ {
		lt.OnMachine(n, "echo 0 >/proc/sys/net/ipv4/ip_forward") // dockerd then makes FORWARD drop, as after a boot
		lt.WriteFile(fmt.Sprint("docker", n), fmt.Appendf(nil,
			"#!/bin/sh\nexec %q -H unix://%s \"$@\"\n", lt.DockerProgram(), lt.Host(n).DockerSocket()))
	}

	tl.Check(tl.StartDockerSwarm(tl.T.Context(), count, managers))
	return lt
}

// WaitSaved waits until each part that has a place is saved there as it is now.
func (tl *TestLab) WaitSaved(via int) {
	tl.T.Helper()
	unsaved := regexp.MustCompile(`"Place":"\w+",("SavedAt":"[^"]+",)?"Risk"|being saved|"Risk":"no backup"`)
	tl.WaitFor(3*time.Minute, "everything is saved", func(context.Context) error {
		if code, body := tl.CallAPI(via, http.MethodGet, "/shoal/v1/backup-status", ""); code != http.StatusOK ||
			unsaved.MatchString(body) {
			return fmt.Errorf("status %d: %s", code, body)
		}
		return nil
	})
}

// DiskFaultLab is a small server with one site.
type DiskFaultLab struct{ YearLab }

// WaitForSite waits until the one task behind port 8080 of host 1 responds.
func (d DiskFaultLab) WaitForSite() {
	d.T.Helper()
	d.WaitAllRespond(lab.ClientNamespace, fmt.Sprintf("http://%s:8080/", d.Host(1).Addr), 1, 2*time.Minute)
}

// WaitForOutput waits until a command on host 1 prints want.
func (d DiskFaultLab) WaitForOutput(want string, args ...string) {
	d.T.Helper()
	d.WaitFor(time.Minute, fmt.Sprint(args, " prints ", want), func(context.Context) error {
		out, err := d.TryCLI(1, args...)
		if got := strings.Join(strings.Fields(fmt.Sprint(out, " ", err)), " "); !strings.Contains(got, want) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

// RepeatJSON joins n copies of item, with # replaced by the numbers from 10,000 on.
func RepeatJSON(n int, item string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = strings.ReplaceAll(item, "#", strconv.Itoa(10_000+i))
	}

	return strings.Join(items, ",")
}

// ServiceJSON returns the spec of a service x with more fields in its container, its task template and itself.
func ServiceJSON(container, task, service string) string {
	return `{"Name":"x","TaskTemplate":{"ContainerSpec":{"Image":"hello:1"` + container + "}" + task + "}" + service +
		"}"
}

// WriteTempFile writes a file that lasts until the test ends, and returns its path.
func (tl *TestLab) WriteTempFile(content string) string {
	name := filepath.Join(tl.T.TempDir(), "file")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		tl.T.Fatal(err)
	}

	return name
}

// RunOn runs a line of shell on host n, and returns its output.
func (tl *TestLab) RunOn(n int, line string) string {
	tl.T.Helper()
	out, err := tl.Command(tl.T.Context(), n, "sh", "-c", line).CombinedOutput()
	if err != nil {
		tl.T.Fatalf("on host %d, %s: %v\n%s", n, line, err, out)
	}
	return string(out)
}

// StartZone runs bind9 on the client, and returns the path of a file with its key.
func (tl *TestLab) StartZone() string {
	tl.T.Helper()
	addr := netip.MustParseAddrPort(lab.ZoneServer)
	nameserver.Start(tl.T, lab.Zone, addr, "ip", "netns", "exec", lab.ClientNamespace)

	file := filepath.Join(tl.T.TempDir(), "shoal.key")
	if err := os.WriteFile(file, []byte(nameserver.Key), 0o600); err != nil {
		tl.T.Fatal(err)
	}

	return file
}

// NeedSoftware ends the test unless make software has built its images.
func (tl *TestLab) NeedSoftware() {
	if _, err := os.Stat(filepath.Join(tl.Root, lab.Software)); err != nil {
		need.Missing(tl.T, "no images of real software: run make software")
	}
}

// ReadLog returns what a service's tasks have printed on both streams.
func (tl *TestLab) ReadLog(via int, service string) string {
	tl.T.Helper()
	status, log := tl.CallAPI(via, http.MethodGet, "/services/"+service+"/logs?stdout=1&stderr=1", "")
	if status != http.StatusOK {
		tl.T.Fatalf("the log of %s: status %d: %s", service, status, log)
	}
	return log
}

// BootWithoutIPv6 is BootWithDocker for machines that have no IPv6 clients to lose.
func (tl *TestLab) BootWithoutIPv6(count, managers int) Laptop {
	lt := tl.BootWithDocker(count, managers)
	for n := 1; n <= count; n++ {
		lt.OnMachine(n, "ip -6 addr flush dev eth0 scope global")
	}

	return lt
}

// NothingChanged is what a command says that has refused before its first change.
const NothingChanged = "Nothing was changed."

// WaitHealthy waits until `swarm health` succeeds on host 1.
func (lt Laptop) WaitHealthy() {
	lt.T.Helper()
	lt.WaitFor(time.Minute, "the swarm is healthy", func(ctx context.Context) error {
		_, err := lt.Shoal(ctx, 1, "swarm", "health")
		return err
	})
}
