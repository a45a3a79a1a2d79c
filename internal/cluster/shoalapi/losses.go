package shoalapi

import "strings"

// PathStackProtection takes the POST of a [Protection].
const PathStackProtection Pattern = Prefix + "/stacks/{id}/protection"

// Protection says whether a stack refuses every loss that a deploy does not allow, and its own removal.
type Protection struct {
	IsProtected bool
}

// The kinds of loss, which are the values of --allow.
const (
	AllowData         = "data"         // a path gets other data or none, or another stack writes to the same volume
	AllowRoutes       = "routes"       // a route disappears, or would be shared
	AllowInputs       = "inputs"       // a file or a variable is missing, or a stored value is overridden
	AllowSecrets      = "secrets"      // a secret or stored password of a service with a volume changes
	AllowRestrictions = "restrictions" // an IP allowlist, an egress list or a login admits more; it opens no lock
	AllowOrigin       = "origin"       // the files come from another repository, or another folder of it

	AllowEmptyValues = "empty-values" // the part of AllowInputs in which a variable loses its value
	AllowNewPaths    = "new-paths"    // the part of AllowData in which a ./ mount or an unnamed volume is replaced

	AllowNoCheckpoint = "no-checkpoint" // a deploy goes on although its checkpoint has failed
)

// DestructiveKinds lists what a [Submission] or a [Rollback] can allow.
var DestructiveKinds = []string{
	AllowData, AllowRoutes, AllowInputs, AllowSecrets, AllowRestrictions, AllowOrigin, AllowEmptyValues, AllowNewPaths,
	AllowNoCheckpoint,
}

// AcceptancePrefix begins the kind of a loss in which an operator's inputs would take effect with an admin's rights.
// A fingerprint of those inputs follows, so allowing that kind accepts exactly the versions that the admin was shown.
const AcceptancePrefix = "accept-"

// IsAcceptance reports whether a kind of loss begins with [AcceptancePrefix].
func IsAcceptance(kind string) bool { return strings.HasPrefix(kind, AcceptancePrefix) }
