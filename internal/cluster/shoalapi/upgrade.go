package shoalapi

import (
	"fmt"
	"strings"

	"golang.org/x/mod/semver"

	"shoal.dev/shoal/internal/cluster"
)

// FinishedUpgrade holds the swarm's level before and after a request to [PathFinishUpgrade].
type FinishedUpgrade struct {
	From int
	To   int
	// Saved names the node and the file with the cluster state from before. It is empty if nothing was saved, as with
	// autolock.
	Saved string `json:",omitempty"`
}

// LevelCheck describes what a change of a stack would mean for the swarm; see [PathLevel].
type LevelCheck struct {
	// Level is the swarm's.
	Level int
	// OldManagers names the managers that are below the client's level, sorted.
	OldManagers []string `json:",omitempty"`
	// EndsUpgrade means that the change would finish an upgrade, which rules out a downgrade.
	EndsUpgrade bool `json:",omitempty"`
}

const userAgentPrefix = "Shoal-Client/"

// UserAgent returns the User-Agent header of a version of this release's client.
func UserAgent(version string) string {
	return fmt.Sprintf("%s%s (level %d)", userAgentPrefix, version, cluster.Level)
}

// IsOwnClient reports whether a User-Agent header is that of Shoal's client or console.
func IsOwnClient(userAgent string) bool { return strings.HasPrefix(userAgent, userAgentPrefix) }

// IsClientOfOtherRelease reports whether a User-Agent header is that of Shoal's client, but not of this release.
func IsClientOfOtherRelease(userAgent string) bool {
	// On Shoal's own routes, the clients up to 0.7.0 send Go's default.
	if strings.HasPrefix(userAgent, "Go-http-client/") {
		return true
	}

	level := fmt.Sprintf(" (level %d)", cluster.Level)
	return strings.HasPrefix(userAgent, userAgentPrefix) && !strings.HasSuffix(userAgent, level)
}

// IsClientTooOld reports whether a User-Agent header is that of Shoal's client from before [cluster.PreviousRelease].
func IsClientTooOld(userAgent string) bool {
	version, isShoal := strings.CutPrefix(userAgent, userAgentPrefix)
	return isShoal && semver.IsValid("v"+version) && semver.Compare("v"+version, "v"+cluster.PreviousRelease) < 0
}
