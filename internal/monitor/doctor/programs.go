package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"path"
	"regexp"
	"strings"

	"golang.org/x/mod/semver"

	"shoal.dev/shoal/internal/lib/release"
)

var (
	versionPattern = regexp.MustCompile(`(\d+\.\d+(?:\.\d+)?)\S*`)

	errNotInstalled = errors.New("is not installed")
	errNoVersion    = errors.New("does not report its version")
)

// version is the version that a program reports.
type version struct {
	text    string // with any suffix, such as "1.1.5+ds1"
	numbers string // without it, since a distribution's suffix is often no valid semantic version
}

func (v version) isBefore(other string) bool { return semver.Compare("v"+v.numbers, "v"+other) < 0 }

// parseVersion returns the first version in output.
func parseVersion(output string) (version, error) {
	match := versionPattern.FindStringSubmatch(output)
	if match == nil {
		return version{}, errNoVersion
	}

	return version{text: match[0], numbers: match[1]}, nil
}

// askVersion runs a program for its version. An error reads as a sentence after the program's name.
func (h *Host) askVersion(ctx context.Context, program, arg string) (v version, output string, err error) {
	out, err := h.Run(ctx, "", program, arg)
	switch {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return version{}, "", errNotInstalled
	case err != nil:
		return version{}, "", fmt.Errorf("%s does not work: %w", arg, err)
	}

	v, err = parseVersion(string(out))
	return v, string(out), err
}

func isCarried(program string, c release.Carried) bool { return path.Base(program) == c.FileName() }

// installRemedy is like kernelRemedy, for a program that is missing or broken.
func (h *Host) installRemedy(program string, c release.Carried) (advice, command string) {
	system := h.System()
	switch {
	case isCarried(program, c):
		return "; install Shoal again, with a client unpacked on this machine", "shoal setup --force"
	case program != string(c):
		return `; check "runtime" in daemon.json`, ""
	case system.Family == "", system.Family == RHEL: // the distribution may have no package
		return "; install it, or a release of Shoal, which carries " + c.FileName(), ""
	}

	return "", system.InstallCommand(string(c))
}

func (h *Host) checkRunc(ctx context.Context, f *Facts) []Finding {
	v, output, err := h.askVersion(ctx, f.Runtime, "--version")
	if err != nil {
		level := Failure
		if errors.Is(err, errNoVersion) {
			level = Warning
		}

		advice, command := h.installRemedy(f.Runtime, release.Runc)
		return finding(CheckRunc, level, command, "the program %s %s%s", f.Runtime, err, advice)
	}

	switch {
	case isCarried(f.Runtime, release.Runc):
		return okFinding(CheckRunc, "version %s, Shoal's own", v.text)
	case strings.HasPrefix(output, "runc ") && hasKnownEscapes(v): // "runtime" may name another program
		return finding(CheckRunc, Warning, h.System().upgradeCommand("runc"),
			"version %s lets a container escape (CVE-2025-31133, -52565, -52881), unless the distribution has "+
				"patched it, which the version does not show; a release of Shoal carries a fixed runc", v.text)
	}

	return okFinding(CheckRunc, "version %s", v.text)
}

// hasKnownEscapes reports whether a runc predates the fixes in 1.2.8, 1.3.3 and 1.4.0-rc.3; see its changelog. The
// flaws that were fixed up to 1.5.4 after those are minor, or need checkpoints or tmpcopyup, which Shoal does not use.
func hasKnownEscapes(v version) bool {
	isEarlyCandidate, _ := regexp.MatchString(`^1\.4\.0[-~]rc\.?[12]\b`, v.text)
	return v.isBefore("1.2.8") || (!v.isBefore("1.3") && v.isBefore("1.3.3")) || isEarlyCandidate
}

// checkBuilder reports only a problem, and never fails, since a host may build no images.
func (h *Host) checkBuilder(ctx context.Context, f *Facts) []Finding {
	if f.BuildKit == "" {
		return nil
	}

	if _, _, err := h.askVersion(ctx, f.BuildKit, "--version"); err != nil {
		return finding(CheckBuilder, Warning, "", "the program %s %s, so builds fail: "+
			"install it again from the release of shoald", f.BuildKit, err)
	}
	return nil
}

// checkRestic never fails, since a host may make no backups.
func (h *Host) checkRestic(ctx context.Context, f *Facts) []Finding {
	program := f.Restic
	v, _, err := h.askVersion(ctx, program, "version")
	if err != nil && isCarried(program, release.Restic) { // it needs a recent glibc; the daemon falls back too
		program = string(release.Restic)
		v, _, err = h.askVersion(ctx, program, "version")
	}

	switch {
	case errors.Is(err, errNotInstalled):
		return okFinding(CheckRestic, "not installed; only backups need it")
	case err != nil:
		advice, command := h.installRemedy(program, release.Restic)
		return finding(CheckRestic, Warning, command, "the program %s %s%s", program, err, advice)
	case isCarried(program, release.Restic):
		return okFinding(CheckRestic, "version %s, Shoal's own", v.text)
	case v.isBefore(release.MinRestic):
		return finding(CheckRestic, Warning, "",
			"version %s is too old for backups, which need %s; a release of Shoal carries a newer one",
			v.text, release.MinRestic)
	}

	return okFinding(CheckRestic, "version %s", v.text)
}

// checkNft never fails, since Shoal writes its own rules through netlink.
func (h *Host) checkNft(ctx context.Context, _ *Facts) []Finding {
	const check = "nft"
	v, _, err := h.askVersion(ctx, "nft", "--version")
	switch {
	case errors.Is(err, errNotInstalled):
		return okFinding(check, "not installed; only other programs' firewalls need it")
	case err != nil:
		return finding(check, Warning, h.System().InstallCommand("nftables"), "the program nft %s", err)
	}

	return okFinding(check, "version %s", v.text)
}
