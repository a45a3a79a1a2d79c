package node

import (
	"log/slog"
	"path/filepath"

	"shoal.dev/shoal/internal/engine/containerd"
	"shoal.dev/shoal/internal/node/config"
)

// LoadConfig returns the configuration for a command line, checked by the engine as well. Startup, reloads and
// -validate all use it, so they refuse the same settings.
func LoadConfig(cmd config.CommandLine) (config.Config, error) {
	cfg, err := cmd.Load()
	if err != nil {
		return config.Config{}, err
	}

	engineCfg, err := engineConfig(&cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return config.Config{}, err
	}

	return cfg, engineCfg.Validate()
}

// engineConfig returns the engine's part of cfg. The caller fills in Sandboxes and OnDamage.
func engineConfig(cfg *config.Config, log *slog.Logger) (containerd.Config, error) {
	runtimes, err := cfg.RuntimeCommands()
	if err != nil {
		return containerd.Config{}, err
	}

	defaults, err := cfg.HostConfig()
	if err != nil {
		return containerd.Config{}, err
	}

	buildCache, _ := cfg.BuildCachePolicy() // Run logs the warnings

	return containerd.Config{
		Root:               filepath.Join(cfg.DataRoot, "engine"),
		State:              filepath.Join(cfg.ExecRoot, "c"),
		Namespace:          containerdNamespace,
		ShimPath:           cfg.Shim,
		ContainersPerShim:  cfg.ContainersPerShim,
		Init:               cfg.Init,
		InitPath:           cfg.InitPath,
		Runtime:            cfg.Runtime,
		Socket:             cfg.SocketPath(),
		CgroupParent:       cfg.CgroupParent,
		SystemdCgroup:      cfg.UsesSystemdCgroups(),
		InsecureRegistries: cfg.InsecureRegistries,
		Mirrors:            cfg.RegistryMirrors,
		CertsDirs:          certsDirs(),
		BuildCache:         buildCache,
		Runtimes:           runtimes,
		DefaultRuntime:     cfg.DefaultRuntime,
		Defaults:           defaults,
		CDISpecDirs:        cfg.CDISpecDirs,
		LogDriver:          cfg.LogDriver,
		LogOpts:            cfg.LogOpts,
		Log:                log,
	}, nil
}
