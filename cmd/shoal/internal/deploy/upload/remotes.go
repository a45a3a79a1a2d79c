package upload

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// FindRemotes returns the URLs of the remotes of the repository that holds a file, and the file's folder within it. The
// URLs may contain credentials. There are none outside a repository, or without the program git.
func FindRemotes(ctx context.Context, file string) (urls []string, folder string) {
	dir, err := filepath.Abs(filepath.Dir(file))
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return nil, ""
	}

	for ; !isRepository(dir); dir = filepath.Dir(dir) {
		if filepath.Dir(dir) == dir {
			return nil, ""
		}
		folder = filepath.Base(dir) + "/" + folder
	}

	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "git", "-C", dir, "config", "--get-regexp", `^remote\..*\.url$`)
	cmd.Env = slices.DeleteFunc(cmd.Environ(), selectsRepository)
	out, _ := cmd.Output() // it also fails if there is no remote
	for line := range strings.Lines(string(out)) {
		_, url, _ := strings.Cut(strings.TrimSpace(line), " ")
		urls = append(urls, url)
	}
	return urls, folder
}
