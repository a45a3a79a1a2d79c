package node

import (
	"log/slog"
	"path/filepath"
	"time"

	"shoal.dev/shoal/internal/engine/containerd"
	"shoal.dev/shoal/internal/engine/containerd/logstore"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/network/overlay"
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

// engineConfig returns the engine's part of cfg. The caller fills in KeptLogs, Sandboxes and OnDamage.
func engineConfig(cfg *config.Config, log *slog.Logger) (containerd.Config, error) {
	runtimes, err := cfg.RuntimeCommands()
	if err != nil {
		return containerd.Config{}, err
	}

	defaults, err := cfg.HostConfig()
	if err != nil {
		return containerd.Config{}, err
	}

	hostGateways, err := cfg.HostGateways()
	if err != nil {
		return containerd.Config{}, err
	}

	buildCache, _ := cfg.BuildCachePolicy() // Run logs the warnings
	buildCap, _ := cfg.BuildCap()
	places := enginePlaces(cfg)

	return containerd.Config{
		Root:               places.Root,
		State:              places.State,
		DataRoot:           cfg.DataRoot,
		HostGateways:       hostGateways,
		Namespace:          places.Namespace,
		ShimPath:           cfg.Shim,
		ContainersPerShim:  cfg.ContainersPerShim,
		Init:               cfg.Init,
		InitPath:           cfg.InitPath,
		BuildKit:           cfg.BuildKitPath,
		Runtime:            cfg.Runtime,
		Socket:             cfg.SocketPath(),
		ToolsSocket:        cfg.ToolsSocket(),
		TakesDockerPaths:   cfg.TakesDockerPaths(),
		CgroupParent:       cfg.CgroupParent,
		SystemdCgroup:      cfg.UsesSystemdCgroups(),
		InsecureRegistries: cfg.InsecureRegistries,
		Mirrors:            cfg.RegistryMirrors,
		CertsDirs:          certsDirs(),
		BuildCache:         buildCache,
		BuildCap:           buildCap,
		Runtimes:           runtimes,
		DefaultRuntime:     cfg.DefaultRuntime,
		Defaults:           defaults,
		CDISpecDirs:        cfg.CDISpecDirs,
		LogDriver:          cfg.LogDriver,
		LogOpts:            cfg.LogOpts,
		Log:                log,
	}, nil
}

// enginePlaces returns the part of the engine's configuration that locates its files. [TearDown] needs no more.
func enginePlaces(cfg *config.Config) *containerd.Config {
	return &containerd.Config{
		Root:      filepath.Join(cfg.DataRoot, "engine"),
		State:     filepath.Join(cfg.ExecRoot, "c"),
		Namespace: containerdNamespace,
	}
}

// networkPlaces is like enginePlaces, for the network.
func networkPlaces(cfg *config.Config) overlay.Config {
	return overlay.Config{
		StateDir: filepath.Join(cfg.DataRoot, "network"),
		NetnsDir: filepath.Join(cfg.ExecRoot, "netns"),
	}
}

func logLimits(cfg *config.Config, budget diskbudget.Budget) logstore.Limits {
	return logstore.Limits{
		Bytes:     budget.RetainedLogs,
		Age:       time.Duration(cfg.LogKeepDays) * 24 * time.Hour,
		LiveBytes: budget.Logs,
	}
}
