// Command pack puts compiled programs into the files of a release. It runs in the root of the repository, normally
// through `make packages`, and compiles none of them.
//
//	pack [flags] OS/ARCH...
//
// A Linux target gets an archive, a .deb and an .rpm for machines. Every target gets a bundle of the client with all
// archives, from which a machine can make its package. Times and modes are fixed, for reproducible builds.
package main

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/publisher"
)

// clientFormat stands for the client's bundle in -formats.
const clientFormat release.Format = "client"

// maxBundleSize limits what a user downloads to begin with, in bytes.
const maxBundleSize = 135_000_000

var (
	packageFormats = []release.Format{release.Deb, release.RPM}
	machineFormats = []release.Format{release.Archive, release.Deb, release.RPM}
	systems        = []string{"linux", "darwin", "windows"}
	architectures  = []string{"amd64", "arm64"}
)

// target is a GOOS and a GOARCH.
type target struct{ os, arch string }

// cloudProgram comes with the client, and is not installed on machines.
const cloudProgram = "shoal-cloud"

// clientNames returns the names of the programs in the client's bundle.
func (t target) clientNames() []string {
	if t.os == "windows" {
		return []string{"shoal.exe", cloudProgram + ".exe"}
	}
	return []string{"shoal", cloudProgram}
}

func main() {
	p, err := parseCommandLine(os.Args[1:])
	if err == nil {
		err = p.run()
	}

	if err != nil {
		fmt.Fprintln(os.Stderr, "pack:", err)
		os.Exit(1)
	}
}

func parseCommandLine(args []string) (*packer, error) {
	p := &packer{modTime: commitTime(), maxBundleSize: maxBundleSize, goVersion: strings.TrimSpace(goVersionFile)}
	flags := flag.NewFlagSet("pack", flag.ExitOnError)
	flags.StringVar(&p.binDir, "bin", "bin", "`directory` with nfpm, this machine's programs, and others' in OS_ARCH")
	flags.StringVar(&p.outDir, "out", "dist/out", "`directory` to write to")
	flags.StringVar(&p.version, "version", release.Version(), "version of the programs")
	flags.StringVar(&p.key, "key", "", "`file` of the SSH key that signs the checksums; without it they are not signed")
	flags.BoolVar(&p.signUnchecked, "sign-unchecked", false, "sign even without the database of vulnerabilities")
	flags.BoolVar(&p.fast, "fast", false, "for tests: compress less, and do without carried programs that are missing")
	flags.StringVar(&p.carriedDir, "carried", "", "`directory` with what dist/fetch has downloaded, for -client")
	client := flags.String("client", "", "write only the bundle of this `OS/ARCH`, unpacked")
	formats := flags.String("formats", "tar.zst,deb,rpm,client", "kinds of file to write")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}

	if p.fast {
		p.maxBundleSize = math.MaxInt64
	}
	if !publisher.IsVersion(p.version) {
		return nil, fmt.Errorf("version %q is not of the form 1.2.3 or 1.2.3-rc.1", p.version)
	}

	for name := range strings.SplitSeq(*formats, ",") {
		format := release.Format(name)
		if format != clientFormat && !slices.Contains(machineFormats, format) {
			return nil, fmt.Errorf("unknown format %q: choose from %s", name, flags.Lookup("formats").DefValue)
		}

		p.formats = append(p.formats, format)
	}

	for _, arg := range slices.Compact(slices.Sorted(slices.Values(flags.Args()))) {
		t, err := parseTarget(arg)
		if err != nil {
			return nil, err
		}
		p.targets = append(p.targets, t)
	}

	if len(p.targets) == 0 {
		return nil, errors.New("name a target, such as linux/amd64")
	}
	if *client == "" {
		return p, nil
	}

	t, err := parseTarget(*client)
	p.onlyClient = &t
	return p, err
}

func parseTarget(text string) (target, error) {
	system, arch, _ := strings.Cut(text, "/")
	if !slices.Contains(systems, system) || !slices.Contains(architectures, arch) {
		return target{}, fmt.Errorf("unknown target %q: write OS/ARCH, from %v and %v", text, systems, architectures)
	}
	return target{system, arch}, nil
}

// commitTime returns the time of the commit or, outside a checkout, the earliest time that a zip file can hold.
func commitTime() time.Time {
	if t, err := time.Parse(time.RFC3339, release.CommitTime()); err == nil {
		return t.UTC()
	}
	return time.Date(1980, time.January, 1, 0, 0, 0, 0, time.UTC)
}
