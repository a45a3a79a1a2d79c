package files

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
)

// gitTimeout bounds one call of git.
const gitTimeout = time.Minute

var (
	errNoRepository = errors.New("it is in no Git repository")
	errNoGit        = errors.New("no git program is installed to tell whether Git tracks it")
	errUnreadable   = errors.New("you may not read it")
	errUntracked    = errors.New("it is not tracked by Git")
)

// checkTracked returns nil if Git tracks the file, or in the folder something that [isContent]. A tracked placeholder
// marks a folder for data. Any error is the reason not to take the source for code.
func checkTracked(ctx context.Context, source string, kind sourceKind) error {
	source, err := filepath.EvalSymlinks(source)
	if err != nil {
		return err
	}

	dir, name := source, "."
	if kind == regularFile {
		dir, name = filepath.Split(source)
	}

	tracked, err := listGitFiles(ctx, dir, "--cached", "--", name)
	if err != nil {
		return err
	}

	counts := func(file string) bool { return kind == regularFile || isContent(path.Base(file)) }
	if !slices.ContainsFunc(tracked, counts) {
		return errUntracked
	}
	return nil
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
	if errors.Is(err, fs.ErrPermission) { // as for the data that a container has written there
		return nil, errUnreadable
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
	if checkTracked(ctx, file, regularFile) != nil {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "git", "-c", "core.fsmonitor=", "check-ignore", "--quiet", "./"+relative)
	cmd.Dir = filepath.Dir(file)
	cmd.Env = slices.DeleteFunc(cmd.Environ(), selectsRepository)
	return cmd.Run() == nil
}
