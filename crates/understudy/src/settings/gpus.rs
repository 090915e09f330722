//! The settings about GPUs.

use client_cli::exit::Failure;
use client_cli::output;
use node::settings::{GpuSettings, Settings};

use super::node_rows as row;
use super::values::Values;

pub(super) fn build(values: &Values) -> Result<GpuSettings, Failure> {
    Ok(GpuSettings {
        visible_devices: values.get(&row::CUDA_DEVICES)?,
        device_order: values.get(&row::CUDA_ORDER)?,
        hides_unreserved: values.get(&row::HIDE_GPUS)?,
    })
}

/// Lowers the resource `gpu` to the number of GPUs that the node may use. A job would get none for a further unit.
pub(crate) fn limit_gpus(settings: &mut Settings) {
    let Some(list) = &settings.gpus.visible_devices else { return };
    let Some(milli) = settings.resources.get_mut(GpuSettings::RESOURCE) else { return };
    let allowed = GpuSettings::entries(list).len() as u64;
    if *milli <= allowed * 1_000 {
        return;
    }
    output::print_notice(&format!(
        "understudy: warning: the node offers {} instead of {}, because its CUDA_VISIBLE_DEVICES is {list:?}; \
         correct that or the setting worker.resources",
        text::counted(allowed, "GPU"),
        text::text_of_milli(*milli)
    ));
    *milli = allowed * 1_000;
}
