package upload

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/lib/filelist"
)

// gitTimeout bounds one call of git.
const gitTimeout = time.Minute

var (
	errNoRepository = errors.New("it is in no Git repository")
	errNoGit        = errors.New("no git program is installed")
)

// findIgnored returns what Git ignores in a folder and in the repositories in it, apart from empty
// folders and what is left out anyway. "." stands for all of it.
func findIgnored(ctx context.Context, dir string, leftOut []string) ([]string, error) {
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil || !isInRepository(resolved) {
		return nil, err
	}

	// This needs no access to the folder, which may be that of a database.
	names := []string{"."}
	if isRepository(resolved) || !isIgnoredIn(ctx, filepath.Dir(resolved), filepath.Base(resolved)) {
		names, err = listIgnored(ctx, dir)
		if err != nil {
			return nil, err
		}

		// Git names another repository as a submodule, or as an untracked folder.
		lines, err := listGitFiles(ctx, dir, "--stage", "--others", "--exclude-standard")
		if err != nil {
			return nil, err
		}
		for _, name := range lines {
			if submodule, ok := strings.CutPrefix(name, submoduleMode); ok {
				_, name, _ = strings.Cut(submodule+"/", "\t")
			}
			if !strings.HasSuffix(name, "/") || !isRepository(filepath.Join(dir, name)) {
				continue
			}

			inner, err := findIgnored(ctx, filepath.Join(dir, name), nil)
			if err != nil {
				return nil, err
			}
			for _, file := range inner {
				names = append(names, path.Join(name, file))
			}
		}
	}

	var ignored []string
	if slices.Contains(names, "./") {
		names = []string{"."}
	}
	for _, name := range names {
		name = path.Clean(name)
		if hasFilesAt(dir, name, filelist.NewSet(leftOut...)) {
			ignored = append(ignored, name)
		}
	}
	return ignored, nil
}

// submoduleMode begins the line of a submodule in `git ls-files --stage`.
const submoduleMode = "160000 "

// hasFilesAt reports whether dir may have a file or a link at or below a relative path, apart from what is left out.
func hasFilesAt(dir, name string, leftOut filelist.Set) bool {
	if leftOut.Covers(name) {
		return false
	}

	at := filepath.Join(dir, filepath.FromSlash(name))
	if info, err := os.Lstat(at); err != nil || (!info.IsDir() && name != ".") {
		return true
	}

	entries, err := os.ReadDir(at)
	return err != nil || slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return hasFilesAt(dir, path.Join(name, e.Name()), leftOut)
	})
}

// listIgnored returns the untracked files below dir that Git ignores. A folder, with a slash at its end, stands for
// all that is in it.
func listIgnored(ctx context.Context, dir string) ([]string, error) {
	return listGitFiles(ctx, dir, "--others", "--ignored", "--exclude-standard", "--directory")
}

// listGitFiles returns the answer of `git ls-files`: paths with slashes, relative to dir.
func listGitFiles(ctx context.Context, dir string, args ...string) ([]string, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	if !isInRepository(dir) {
		return nil, errNoRepository
	}

	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()

	// The settings of a downloaded repository could name a program as its fsmonitor.
	options := []string{"-c", "core.fsmonitor=", "--literal-pathspecs", "ls-files", "-z"}
	cmd := exec.CommandContext(ctx, "git", append(options, args...)...)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(cmd.Environ(), selectsRepository)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return nil, errNoGit
	}
	if err != nil {
		reason, _, _ := strings.Cut(strings.TrimSpace(stderr.String()), "\n")
		return nil, fmt.Errorf("git ls-files failed (%w): %s", err, reason)
	}

	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 }), nil
}

// FindCommit returns the ID of the commit that is checked out in dir, or "" if git does not tell.
func FindCommit(dir string) string {
	ctx, cancel := context.WithTimeout(context.Background(), gitTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "git", "-C", dir, "rev-parse", "--quiet", "--verify", "HEAD")
	cmd.Env = slices.DeleteFunc(cmd.Environ(), selectsRepository)
	out, _ := cmd.Output() // the deploy reports the variable as unset
	return strings.TrimSpace(string(out))
}

// selectsRepository reports whether a variable is one that Git sets for its hooks. With these, git would take any
// folder that it runs in for the top of the work tree.
func selectsRepository(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return name == "GIT_DIR" || name == "GIT_WORK_TREE" || name == "GIT_INDEX_FILE"
}

func isInRepository(dir string) bool {
	for !isRepository(dir) {
		parent := filepath.Dir(dir)
		if parent == dir {
			return false
		}
		dir = parent
	}
	return true
}

// isRepository reports whether dir is the top of a work tree, which may be a submodule's.
func isRepository(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, ".git"))
	return err == nil
}

// IsIgnoredBeside reports whether Git tracks a file, and ignores a path that is relative to that file's folder. The
// path need not exist. A repository that ignores the whole project, as one of a home folder may, does not count.
func IsIgnoredBeside(ctx context.Context, file, relative string) bool {
	tracked, _ := listGitFiles(ctx, filepath.Dir(file), "--cached", "--", filepath.Base(file))
	return len(tracked) > 0 && isIgnoredIn(ctx, filepath.Dir(file), relative)
}

// isIgnoredIn reports whether Git ignores a path in dir, and tracks nothing at or below it.
func isIgnoredIn(ctx context.Context, dir, relative string) bool {
	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "git", "-c", "core.fsmonitor=", "check-ignore", "--quiet", "./"+relative)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(cmd.Environ(), selectsRepository)
	return cmd.Run() == nil
}
