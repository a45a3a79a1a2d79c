package compose

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/textfile"
)

// readSecurityOptions turns security_opt into the service's privileges.
func (a *adapter) readSecurityOptions(name string) {
	if !a.hasKey(name, "security_opt") {
		return
	}
	if !a.IsComposeMode {
		a.warnIgnored("the tasks run with the default options: "+switchMode, "services", name, "security_opt")
		return
	}

	p := &swarm.Privileges{}
	a.extrasOf(name).privileges = p
	for s := range a.definitions(name) {
		options, _ := s["security_opt"].([]any) // the loader rejects anything else
		for i, option := range options {
			at := []string{name, "security_opt", strconv.Itoa(i)}
			text := fmt.Sprintf("services.%s.security_opt: %s", name, a.text(option))
			switch ignored, err := a.applySecurityOption(p, a.text(option)); {
			case err != nil:
				a.refuse(text+": "+err.Error(), at...)
			case ignored != "":
				a.warn(text+" is ignored: "+ignored, at...)
			}
		}
	}
}

// applySecurityOption adds an option in the syntax of --security-opt to p. It returns the consequence of ignoring one
// that would only loosen the confinement or name a label.
func (a *adapter) applySecurityOption(p *swarm.Privileges, option string) (ignored string, err error) {
	key, value := option, ""
	if i := strings.IndexAny(option, "=:"); i >= 0 {
		key, value = option[:i], option[i+1:]
	}

	switch {
	case key == "no-new-privileges":
		p.NoNewPrivileges, err = strconv.ParseBool(cmp.Or(value, "true"))
		if err != nil {
			return "", errors.New("the value is not true or false")
		}
	case key == "seccomp" && value == "unconfined":
		p.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeUnconfined}
	case key == "seccomp" && value == "builtin":
		p.Seccomp = nil
	case key == "seccomp" && value != "":
		p.Seccomp, err = a.readSeccompProfile(value)
	case key == "apparmor" && value == "unconfined":
		p.AppArmor = &swarm.AppArmorOpts{Mode: swarm.AppArmorModeDisabled}
	case key == "apparmor" && value == "docker-default":
		p.AppArmor = nil
	case key == "apparmor":
		err = errors.New("a service has the default AppArmor profile, or none with apparmor=unconfined")
	case key == "label" && value == "disable":
		p.SELinuxContext = &swarm.SELinuxContext{Disable: true}
	case key == "label":
		ignored = "Shoal sets no SELinux labels"
	case key == "systempaths", key == "writable-cgroups":
		ignored = "a service has no such option"
	default:
		err = errors.New("the options are no-new-privileges, seccomp, apparmor and label")
	}

	return ignored, err
}

// readSeccompProfile reads a profile. As in Compose, its path starts at the first file's folder, whichever file has it.
func (a *adapter) readSeccompProfile(path string) (*swarm.SeccompOpts, error) {
	text, err := a.readFile(a.hostPath(path))
	if err != nil {
		return nil, err
	}

	var profile bytes.Buffer
	if err := json.Compact(&profile, textfile.ToUTF8(text)); err != nil {
		return nil, fmt.Errorf("the file is not JSON: %w", err)
	}
	return &swarm.SeccompOpts{Mode: swarm.SeccompModeCustom, Profile: profile.Bytes()}, nil
}
