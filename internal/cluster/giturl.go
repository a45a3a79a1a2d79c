package cluster

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"shoal.dev/shoal/internal/lib/outward"
)

// GitURL is the address of a Git repository.
type GitURL struct {
	IsSSH bool   // otherwise HTTPS
	User  string // for SSH
	Host  string
	Port  uint16
	Path  string
}

// Server returns HOST:PORT.
func (u GitURL) Server() string { return net.JoinHostPort(u.Host, strconv.Itoa(int(u.Port))) }

// ParseGitURL parses https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH. Errors are InvalidArgument, and do not
// repeat the text, which may hold a password.
func ParseGitURL(text string) (GitURL, error) {
	invalid := invalidArgument("invalid Git URL: give https://HOST/PATH, USER@HOST:PATH or ssh://USER@HOST:PORT/PATH")
	if !isPlainGitText(text) || strings.Contains(text, "?") {
		return GitURL{}, invalid
	}

	relativePath := ""
	if !strings.Contains(text, "://") { // as scp has it
		end := max(strings.Index(text, "]:"), 0)
		host, rest, _ := strings.Cut(text[end:], ":")
		if !strings.Contains(text[:end]+host, "@") || strings.Contains(host, "/") {
			return GitURL{}, invalid
		}
		text, relativePath = "ssh://"+text[:end]+host, rest
	}

	u, err := url.Parse(text)
	if err != nil || u.Scheme != "https" && u.Scheme != "ssh" || u.Hostname() == "" {
		return GitURL{}, invalid
	}

	out := GitURL{IsSSH: u.Scheme == "ssh", Host: strings.ToLower(u.Hostname()), Path: cmp.Or(relativePath, u.Path)}
	defaultPort := "443"
	if out.IsSSH {
		defaultPort, out.User = "22", cmp.Or(u.User.Username(), "git")
	}

	port, err := strconv.ParseUint(cmp.Or(u.Port(), defaultPort), 10, 16)
	if err != nil || port == 0 || strings.Trim(out.Path, "/") == "" || out.Path[0] == '-' {
		return GitURL{}, invalid
	}
	if _, hasPassword := u.User.Password(); hasPassword || u.User != nil && !out.IsSSH {
		return GitURL{}, invalidArgument("the Git URL contains credentials, which viewers could read: " +
			"put USER:TOKEN into a secret, and name the secret with --secret")
	}

	out.Port = uint16(port)
	return out, checkGitHost(out.Host)
}

func isPlainGitText(text string) bool {
	isOdd := func(r rune) bool { return r == ' ' || r == '#' || r == unicode.ReplacementChar || !unicode.IsPrint(r) }
	return len(text) <= maxFollowText && !strings.ContainsFunc(text, isOdd)
}

func checkGitHost(host string) error {
	if addr, err := netip.ParseAddr(host); err == nil {
		return CheckGitAddress(addr)
	}
	if strings.HasSuffix("."+strings.TrimSuffix(host, "."), ".localhost") {
		return CheckGitAddress(netip.IPv6Loopback())
	}
	return nil
}

// CheckGitAddress returns an error for an address that only the manager's own host should reach. Private addresses are
// allowed, for servers of one's own.
func CheckGitAddress(addr netip.Addr) error {
	if outward.Check(addr) != nil {
		return invalidArgument("a Git server cannot be at %s: use neither a loopback nor a link-local address", addr)
	}
	return nil
}
