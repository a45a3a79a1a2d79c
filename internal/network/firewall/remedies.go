package firewall

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

const (
	// manageRemedy stands in for iptables commands, since dockerd's rules cannot be saved for the next boot.
	manageRemedy   = `systemctl reload shoal, after adding "firewall": "manage" to /etc/shoal/daemon.json`
	rpfilterRemedy = "sed -i 's/^IPv6_rpfilter=.*/IPv6_rpfilter=no/' /etc/firewalld/firewalld.conf" + firewalldReload

	firewalldReload = " && firewall-cmd --reload"
	unsavedNote     = " # and add the same to the file that loads these rules at boot"
)

// Remedy returns a command that lets the packets through, also after a reboot of the host with the files in root.
// Where a specific rule drops forwarded packets, the command shows that rule instead.
func (o *Obstacle) Remedy(root fs.FS) string {
	isSymmetric := func(p packet) bool { return !p.asymmetric || !p.ipv6 }
	accept := func(side string) string { return fmt.Sprintf("%s %q accept", side, interfacePattern) }

	switch {
	case o.base.hook == "input":
		return o.openPorts(root)
	case o.owner == "firewalld" && !slices.ContainsFunc(o.dropped, isSymmetric):
		return rpfilterRemedy
	case o.base.hook == "prerouting":
		return o.addNftRules(root, accept("iifname"))
	case o.isDeliberate:
		return o.culprit.listCommand()
	case o.owner == "firewalld":
		return "firewall-cmd --permanent --zone=trusted --add-interface=shoal+" + firewalldReload
	case o.owner == "ufw":
		return "ufw route allow in on shoal+ && ufw route allow out on shoal+"
	case o.base.isOfIptables():
		return manageRemedy
	}

	return o.addNftRules(root, accept("iifname"), accept("oifname"))
}

func (o *Obstacle) openPorts(root fs.FS) string {
	forEachPort := func(format string) (parts []string) {
		for _, p := range o.dropped {
			parts = append(parts, fmt.Sprintf(format, p.port, p.proto))
		}
		return slices.Compact(parts)
	}

	switch {
	case o.owner == "firewalld":
		return "firewall-cmd --permanent " + strings.Join(forEachPort("--add-port=%d/%s"), " ") + firewalldReload
	case o.owner == "ufw":
		return strings.Join(forEachPort("ufw allow %d/%s"), " && ")
	case !o.base.isOfIptables():
		return o.addNftRules(root, forEachPort("%[2]s dport %[1]d accept")...)
	}

	program := o.base.iptablesProgram()
	insert := fmt.Sprintf("%s -I INPUT %d", program, o.index+1)
	command := strings.Join(forEachPort(insert+" -p %[2]s --dport %[1]d -j ACCEPT"), " && ")
	if _, err := fs.Stat(root, "usr/sbin/netfilter-persistent"); err == nil {
		return command + " && netfilter-persistent save"
	}
	if _, err := fs.Stat(root, "etc/sysconfig/"+program); err == nil {
		return fmt.Sprintf("%s && %s-save >/etc/sysconfig/%[2]s", command, program)
	}

	return command + unsavedNote
}

// addNftRules returns a command that puts rules just before the point at which the packets are dropped.
func (o *Obstacle) addNftRules(root fs.FS, rules ...string) string {
	join := func(place string) string { return "'" + place + strings.Join(rules, "; "+place) + "'" }
	if o.index < len(o.base.rules) {
		// An index is not for saving: after an edit of the file, it could keep the whole firewall from loading.
		return "nft " + join(fmt.Sprintf("insert rule %s index %d ", o.base.chainKey, o.index)) + unsavedNote
	}

	script := join(fmt.Sprintf("add rule %s ", o.base.chainKey))
	for _, file := range []string{"etc/nftables.conf", "etc/sysconfig/nftables.conf"} {
		data, _ := fs.ReadFile(root, file) // a missing one defines nothing
		words := strings.Join(strings.Fields(string(data)), " ")
		if strings.Contains(words, fmt.Sprintf("table %s {", o.base.tableKey)) &&
			strings.Contains(words, "chain "+o.base.name+" {") {
			return fmt.Sprintf(`printf '\n%%s\n' %s | tee -a /%s | nft -f -`, script, file)
		}
	}

	return "nft " + script + unsavedNote
}

func (c *chain) iptablesProgram() string { return c.family + "tables" }

// listCommand returns a command that shows the chain's rules in the words in which they were written.
func (c *chain) listCommand() string {
	switch {
	case c.name == ufwForward, c.name == ufwForward6:
		return "ufw status numbered"
	case c.name == dockerUser, c.isOfIptables():
		return c.iptablesProgram() + " -S " + c.name
	}

	return fmt.Sprint("nft list chain ", c.chainKey)
}
