package images

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// ignoreInstalled keeps apt-get from choosing a version that this machine has installed, and that no source offers.
const ignoreInstalled = "-oDir::State::status=/dev/null"

var (
	// unneededPackage matches what only the packages' scripts need, which are not run, and large parts that no test
	// uses: PostgreSQL's compiler, and PHP's pictures and shell.
	unneededPackage = regexp.MustCompile(`perl|^(adduser|base-files|debconf|dpkg|iproute2|libc-l10n|locales|passwd|` +
		`ucf|usrmerge|libllvm.*|libz3.*|libaom.*|librav1e.*|libsvtav1.*|libx265.*|libmagic.*|fonts-.*|php.*-cli)$`)

	// PostgreSQL does without its compiler only if llvmjit.so is missing too. Otherwise costly queries fail.
	unneededFile = regexp.MustCompile(`^usr/share/(doc|info|lintian|locale|man)(/|$)|` +
		`/(bitcode|gconv|jmods|languages|llvmjit\.so)(/|$)`)

	// belongsInUsr matches the folders that are links into /usr.
	belongsInUsr = regexp.MustCompile(`^(bin|sbin|lib|lib64)(/|$)`)
)

// resolvePackages returns the wanted packages and those that they depend on, whatever this machine has installed.
func resolvePackages(ctx context.Context, wanted []string) ([]string, error) {
	args := []string{"install", "--simulate", "--no-install-recommends", ignoreInstalled}
	plan, err := output(ctx, "", "apt-get", append(args, wanted...)...)
	if err != nil {
		return nil, err
	}

	var packages []string
	for line := range strings.Lines(string(plan)) {
		f := strings.Fields(line)
		if len(f) < 2 || f[0] != "Inst" {
			continue
		}

		if name := f[1]; slices.Contains(wanted, name) || !unneededPackage.MatchString(name) {
			packages = append(packages, name)
		}
	}

	return packages, nil
}

// readPackages downloads the packages and returns their files.
func readPackages(ctx context.Context, packages []string) ([]entry, error) {
	tmp, err := os.MkdirTemp("", "shoal-debs-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(tmp)

	args := []string{"download", "-qq", ignoreInstalled}
	if _, err := output(ctx, tmp, "apt-get", append(args, packages...)...); err != nil {
		return nil, err
	}

	debs, err := os.ReadDir(tmp)
	if err != nil {
		return nil, err
	}

	var entries []entry
	for _, deb := range debs {
		files, err := readPackage(ctx, filepath.Join(tmp, deb.Name()))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", deb.Name(), err)
		}

		entries = append(entries, files...)
	}

	return entries, nil
}

// readPackage returns the files of a .deb that an image needs.
func readPackage(ctx context.Context, deb string) ([]entry, error) {
	archive, err := output(ctx, "", "dpkg-deb", "--fsys-tarfile", deb)
	if err != nil {
		return nil, err
	}

	var entries []entry
	for r := tar.NewReader(bytes.NewReader(archive)); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return entries, nil
		}
		if err != nil {
			return nil, err
		}

		h.Name = pathInImage(h.Name)
		if h.Typeflag == tar.TypeLink {
			h.Linkname = pathInImage(h.Linkname)
		}
		if h.Name == "." || unneededFile.MatchString(h.Name) {
			continue
		}

		data := make([]byte, h.Size)
		if _, err := io.ReadFull(r, data); err != nil {
			return nil, err
		}

		entries = append(entries, entry{header: *h, data: data})
	}
}

func pathInImage(name string) string {
	name = path.Clean(name)
	if belongsInUsr.MatchString(name) {
		return "usr/" + name
	}
	return name
}

// output runs a program in dir and returns what it printed. An error has the program's own words.
func output(ctx context.Context, dir, program string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr

	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", program, args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}

	return out, nil
}
