package config

// tracingTypes describes the export of OpenTelemetry spans.
var tracingTypes = []EntityType{
	{
		Name:        "tracing",
		Extends:     "configurationEntity",
		Kind:        KindConfiguration,
		HeldBy:      HeldByConfig,
		Singleton:   true,
		New:         true,
		Section:     true,
		Operations:  []string{"CREATE", "UPDATE", "DELETE"},
		Description: "exports a span to an OpenTelemetry collector for each message that its sender traces. Tracing is disabled without this section",
		Attributes: []Attribute{
			{Name: "endpoint", Type: String, Create: true, Update: true,
				Description: "OTLP/HTTP URL of the collector, such as http://collector:4318. If the URL has no path, /v1/traces is appended. Defaults to the environment variable OTEL_EXPORTER_OTLP_ENDPOINT, or else http://localhost:4318"},
			{Name: "share", Type: Integer, Default: int64(100), Create: true, Update: true,
				Description: "percentage of the traces marked as sampled by senders that the router records. All routers select the same traces"},
			{Name: "sslProfile", Type: String, Create: true, Update: true,
				Description: "name of the sslProfile for an https endpoint. Its caCertFile is trusted in addition to the system CAs, and its certificate is presented to the collector"},
			{Name: "spans", Type: Integer, Graph: true, Counter: true,
				Description: "number of spans that the collector accepted"},
			{Name: "droppedSpans", Type: Integer, Graph: true, Counter: true,
				Description: "number of spans dropped because the collector was unreachable, was too slow or rejected them"},
			{Name: "lastError", Type: String,
				Description: "reason why the collector is currently unreachable"},
		},
	},
}
