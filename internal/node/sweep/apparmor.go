package sweep

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"shoal.dev/shoal/internal/lib/profilename"
)

// UnloadProfile removes an AppArmor profile of Shoal's from the kernel. If another program may use
// it, it stays, and the result says why. root is the root directory.
func UnloadProfile(root, profile string) (kept string, err error) {
	securityFS := filepath.Join(root, "sys/kernel/security/apparmor")
	loaded, _ := os.ReadFile(filepath.Join(securityFS, "profiles")) // missing without AppArmor
	if !strings.Contains("\n"+string(loaded), "\n"+profile+" (") {
		return "", nil
	}

	if profile == profilename.Docker && profilename.Choose(root) != profile {
		return fmt.Sprintf("The AppArmor profile %s stays: Docker uses it.", profile), nil
	}

	// A process would go on unconfined.
	for _, pattern := range []string{"proc/[0-9]*/attr/apparmor/current", "proc/[0-9]*/attr/current"} {
		files, _ := filepath.Glob(filepath.Join(root, pattern))
		for _, file := range files {
			if label, _ := os.ReadFile(file); strings.Contains(string(label), profile) {
				return fmt.Sprintf("The AppArmor profile %s stays: it confines a process.", profile), nil
			}
		}
	}

	if err := os.WriteFile(filepath.Join(securityFS, ".remove"), []byte(profile), 0); err != nil {
		return "", fmt.Errorf("unload the AppArmor profile %s: %w", profile, err)
	}
	return "", nil
}
