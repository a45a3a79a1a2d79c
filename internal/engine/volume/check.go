package volume

import (
	"cmp"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
)

// CheckMount returns the error with which every host would reject the mount, or nil. It accepts volumes of other
// drivers, which have their own rules.
func CheckMount(m mount.Mount) error {
	if m.Type == mount.TypeVolume {
		r := volume.CreateRequest{Name: cmp.Or(m.Source, "anonymous")}
		if o := m.VolumeOptions; o != nil && o.DriverConfig != nil {
			r.Driver, r.DriverOpts = o.DriverConfig.Name, o.DriverConfig.Options
		}

		if r.Driver != "" && r.Driver != driverName {
			return nil
		}
		if err := validateCreate(r); err != nil {
			return err
		}
	}

	_, err := parseMount(&m, Host{})
	return err
}
