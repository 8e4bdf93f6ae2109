package management

import (
	"slices"

	"qdrouter/broker"
	"qdrouter/config"
)

// configureBroker gives the broker of section its limits and all its templates.
// Dynamic and template queues that it creates from now on have the defaults of its section.
func (a *Agent) configureBroker(section *config.Entity) error {
	name := section.Str("name")
	var templates []broker.Template
	for e := range a.entities.list.All() {
		if !e.config.IsTemplate() || e.config.Str("broker") != name {
			continue
		}
		t, err := templateOf(e.config, section)
		if err != nil {
			return err
		}
		templates = append(templates, t)
	}
	slices.Reverse(templates) // of equal prefixes the latest applies, as when it was added
	a.server.Broker(name).SetTemplates(templates)
	a.setLimits(section)
	return nil
}

// setLimits gives a broker the limits of its section.
func (a *Agent) setLimits(section *config.Entity) {
	a.server.Broker(section.Str("name")).SetLimits(broker.Limits{
		Memory: section.Int("maxMemory"), UserMemory: section.Int("maxMemoryPerUser"),
		Queues: int(section.Int("maxQueues")), UserQueues: int(section.Int("maxQueuesPerUser")),
		TenantMemory: section.Int("maxMemoryPerTenant"), TenantQueues: int(section.Int("maxQueuesPerTenant")),
		UserDisk: section.Int("maxDiskPerUser"), TenantDisk: section.Int("maxDiskPerTenant"),
		DeliveryDelay: section.Int("maxDeliveryDelay"), Dynamic: config.DynamicDefinition(section),
	})
}

// addUsage adds a broker's use of its limits to its attributes.
func addUsage(attrs map[string]any, b *broker.Broker) {
	quotas := map[string]any{}
	for _, q := range b.QuotaUsage() {
		quotas[q.Name] = map[string]any{"memory": q.Memory, "disk": q.Disk, "queues": int64(q.Queues)}
	}
	attrs["quotaUsage"] = quotas
	u := b.Usage()
	attrs["memoryLimit"], attrs["memoryUsed"] = u.MemoryLimit, u.Memory
	attrs["onDemandQueueCount"], attrs["limitRefusals"] = int64(u.Queues), int64(u.Refusals)
}
