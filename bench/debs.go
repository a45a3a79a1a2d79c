package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// unpackDebs downloads Debian packages into dir, unpacks them into its subdirectory root, and returns the .deb files.
func unpackDebs(ctx context.Context, dir, root string, packages []string) ([]string, error) {
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(root, 0o755); err != nil {
		return nil, err
	}

	args := append([]string{"download", "-q", "-o", "APT::Sandbox::User=root"}, packages...)
	if err := runCommand(ctx, dir, "apt-get", args...); err != nil {
		return nil, err
	}

	debs, err := filepath.Glob(filepath.Join(dir, "*.deb"))
	if err != nil {
		return nil, err
	}

	for _, d := range debs {
		if err := runCommand(ctx, dir, "dpkg", "-x", d, root); err != nil {
			return nil, err
		}
	}

	return debs, nil
}

func runCommand(ctx context.Context, dir, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}
