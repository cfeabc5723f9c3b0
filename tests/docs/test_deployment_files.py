"""The autoscaler in the deployment guide fits the manifests in `deploy`."""

import yaml

from tests.conventions.walk import ROOT
from tests.deployment.variants import load, manifests
from tests.docs.pages import blocks

PAGE = ROOT / "docs/guide/deploy.md"


def test_autoscaler_scales_the_deployment() -> None:
    (text,) = (block.text for block in blocks(PAGE) if block.language == "yaml")
    scaler = yaml.safe_load(text)["spec"]
    assert scaler["scaleTargetRef"] in [one["metadata"] for one in manifests("Deployment")]
    assert scaler["minReplicaCount"] >= 1, "somebody has to run maintenance"
    namespace = load("kustomization.yaml")["namespace"]  # KEDA runs in another one
    (trigger,) = scaler["triggers"]
    assert trigger["metadata"]["serverAddress"] in [
        f"http://{service['metadata']['name']}.{namespace}.svc:{port['port']}"
        for service in manifests("Service")
        for port in service["spec"]["ports"]
    ]
