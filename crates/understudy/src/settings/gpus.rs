//! The settings about GPUs.

use std::path::Path;

use client_cli::exit::Failure;
use client_cli::output;
use node::settings::{GpuSettings, Settings};

use super::node_rows as row;
use super::values::{Layer, Values};
use super::written::SettingsFile;

/// The file beside `node.toml` in which `init` and `join` save the variables of CUDA, because 0.5.0 would refuse their settings.
pub(crate) const CUDA_FILE: &str = "cuda.toml";

fn cuda_keys() -> [&'static str; 2] {
    [row::CUDA_DEVICES.row.key, row::CUDA_ORDER.row.key]
}

/// Moves the settings for [`CUDA_FILE`] out of these. Returns the text of that file, if there are any.
pub(crate) fn take_cuda(settings: &mut SettingsFile) -> Option<String> {
    let mut taken = SettingsFile::default();
    for key in cuda_keys() {
        if let Some(value) = settings.remove(key) {
            taken.set(key, value);
        }
    }
    Some(taken.to_toml()).filter(|text| !text.is_empty())
}

/// The values in a [`CUDA_FILE`], which need not exist.
pub(super) fn saved_cuda(file: &Path) -> Result<Layer, Failure> {
    let mut layer = Layer::new();
    if !file.exists() {
        return Ok(layer);
    }
    let saved = SettingsFile::read(file)?;
    for key in cuda_keys() {
        let Some(value) = saved.get(key) else { continue };
        let Some(text) = value.as_str() else {
            return Err(Failure::usage(format!(
                "{}: setting {key}: must be a text in quotes",
                file.display()
            )));
        };
        layer.push((key.into(), text.into()));
    }
    Ok(layer)
}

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
