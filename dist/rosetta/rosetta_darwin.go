package rosetta

import "syscall"

// Enabled reports whether macOS translates this process. Systems without Rosetta lack the setting.
func Enabled() bool {
	translated, err := syscall.SysctlUint32("sysctl.proc_translated")
	return err == nil && translated == 1
}
