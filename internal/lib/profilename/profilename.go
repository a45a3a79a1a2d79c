// Package profilename chooses the name of the default AppArmor profile. The kernel has one profile of each name, for
// all programs.
package profilename

import "path/filepath"

const (
	// Docker is the name that Docker uses, and that tools and Compose files know.
	Docker = "docker-default"
	// Own is the name beside a Docker, whose profile is not Shoal's to replace.
	Own = "shoal-default"
)

// Choose returns the name for the machine with this root directory.
func Choose(root string) string {
	for _, pattern := range []string{"usr/*bin/dockerd", "usr/local/*bin/dockerd", "snap/bin/docker", "run/docker.pid"} {
		if found, _ := filepath.Glob(filepath.Join(root, pattern)); len(found) > 0 {
			return Own
		}
	}

	return Docker
}
