package shoalapi

import (
	"cmp"
	"fmt"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/reach"
)

// PathUnlock takes the POST of an [UnlockRequest].
const PathUnlock = Prefix + "/unlock"

// maxAddressBytes bounds an address in an [UnlockRequest].
const maxAddressBytes = 1024

// UnlockRequest lets the next change open addresses that are locked. It is for clients without --unlock, and for Git.
type UnlockRequest struct {
	// Stack is the stack that may open them. Without one, any stack or service may, which needs an admin.
	Stack     string `json:",omitempty"`
	Addresses []string
	// Undo takes back an earlier request that no change has used.
	Undo bool `json:",omitempty"`
}

// Unlocked is the answer to an [UnlockRequest].
type Unlocked struct {
	// Opened lists the addresses whose checks were gone already. Waiting lists those that a later change may open.
	Opened  []string `json:",omitempty"`
	Waiting []string `json:",omitempty"`
}

// Lock describes an address that must keep a class of check.
type Lock struct {
	// Address is HOST[/PATH], PORT[-PORT]/PROTOCOL, or the name of a service with an egress list.
	Address string
	// Class is "login", "IP allowlist", "bind address" or "egress list". It is "" for an address that is unlocked.
	Class string `json:",omitempty"`
	Stack string `json:",omitempty"`
	// Service has the check, or had it last.
	Service string `json:",omitempty"`
	State   LockState
	// Exceptions lists the addresses at which the lock is open.
	Exceptions []string `json:",omitempty"`
}

// LockState says what a [Lock] does at present.
type LockState string

// The values of [LockState].
const (
	LockLive     LockState = "live"     // the address has its check
	LockKept     LockState = "kept"     // the check is gone, and nothing serves the address openly
	LockBlocking LockState = "blocking" // an open route would serve the address, so the edge responds with 503
	LockUnlocked LockState = "unlocked" // the next change may open the address
)

// UnlockPrefix begins the value of --allow for which --unlock stands. The address follows.
const UnlockPrefix = "unlock:"

// IsUnlock reports whether a value of --allow begins with [UnlockPrefix].
func IsUnlock(value string) bool { return strings.HasPrefix(value, UnlockPrefix) }

// NormalizeAddress returns an address as a [Lock] has it. It also takes a URL, and a port without its protocol.
func NormalizeAddress(typed string) (string, error) {
	address := strings.TrimSpace(typed)
	if ports, isPort := reach.ParsePortRange(address); isPort {
		ports.Protocol = cmp.Or(ports.Protocol, "tcp")
		return ports.String(), nil
	}

	if _, rest, isURL := strings.Cut(address, "://"); isURL {
		address = rest
	}
	name, path, _ := strings.Cut(address, "/")
	if name == "" || len(address) > maxAddressBytes || strings.ContainsAny(name, " \t\r\n,") {
		return "", fmt.Errorf("invalid address %.80q: give one that 'shoal ports' or a refusal prints, such as "+
			"shop.example.org/admin or 5432", typed)
	}

	// The name of a service keeps its case.
	if host, err := httproute.ParseHostPattern(name); err == nil && !strings.ContainsAny(name, "_:") {
		name = host
	}
	return strings.TrimRight(name+"/"+path, "/"), nil
}

// FormatAllowFlags returns the flags that give a command these values of --allow.
func FormatAllowFlags(values []string) string {
	var kinds, flags []string
	for _, value := range values {
		if address, isUnlock := strings.CutPrefix(value, UnlockPrefix); isUnlock {
			flags = append(flags, "--unlock "+quoteWord(address))
		} else {
			kinds = append(kinds, value)
		}
	}
	if len(kinds) > 0 {
		flags = append(flags, "--allow "+strings.Join(kinds, ","))
	}
	return strings.Join(flags, " ")
}

// FormatUnlockCommand returns the command that lets a stack, which may be "", open addresses.
func FormatUnlockCommand(stack string, addresses ...string) string {
	command := "shoal unlock"
	if stack != "" {
		command += " --stack " + quoteWord(stack)
	}
	for _, address := range addresses {
		command += " " + quoteWord(address)
	}
	return command
}

// quoteWord returns a name or an address as one word of a shell.
func quoteWord(address string) string {
	if strings.Trim(strings.ToLower(address), "abcdefghijklmnopqrstuvwxyz0123456789._:/-") == "" {
		return address
	}
	return "'" + strings.ReplaceAll(address, "'", `'\''`) + "'"
}
